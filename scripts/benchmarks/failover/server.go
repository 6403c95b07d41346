package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

// server is one of the cluster's.
type server struct {
	harness.Server
	disk *harness.Disk // nil: the directory is on the host's
}

func (b *bench) startAll(ctx context.Context) (err error) {
	if b.fault == "cut" {
		if b.lab, err = machines.New(); err != nil {
			return err
		}
		if b.desk, err = b.lab.Add("desk", 100); err != nil {
			return err
		}
	}
	b.cluster.ChangeClient = func(config *rest.Config) { config.Dial = b.desk.Dial }
	for i := range b.size {
		s, err := b.add(string(rune('a'+i)), byte(i+1))
		if err != nil {
			return err
		}
		if err := b.cluster.Add(ctx, &s.Server); err != nil {
			return err
		}
	}
	return nil
}

// add makes a server's machine, disk and directory, as far as it has its own.
func (b *bench) add(name string, host byte) (_ *server, err error) {
	s, dir := &server{}, b.dir
	var machine *machines.Machine
	var address string
	if b.lab != nil {
		if machine, err = b.lab.Add(name, host); err != nil {
			return nil, err
		}
		address = machine.IP + ":9876"
	} else if address, err = daemons.FreeAddress(); err != nil {
		return nil, err
	}
	if b.fault == "freeze" {
		own := filepath.Join(b.dir, name)
		if err := os.MkdirAll(own, 0o700); err != nil {
			return nil, err
		}
		if s.disk, err = harness.NewDisk(own); err != nil {
			return nil, err
		}
		dir = s.disk.Mount
	}
	s.Server = harness.Server{Server: daemons.NewServer(b.bin, dir, name, address, b.extra...)}
	s.Machine, s.Log = machine, filepath.Join(b.dir, name+".log")
	b.servers = append(b.servers, s)
	return s, nil
}

// list is the names of what the writers wrote, as this server tells them.
func (s *server) list(ctx context.Context) (map[string]bool, error) {
	list, err := s.Client.CoreV1().ConfigMaps("default").List(ctx, metav1.ListOptions{LabelSelector: label})
	if err != nil {
		return nil, err
	}
	found := map[string]bool{}
	for _, m := range list.Items {
		found[m.Name] = true
	}
	return found, nil
}

// take takes the server away in the way that is measured.
func (b *bench) take(s *server) error {
	switch b.fault {
	case "kill":
		return s.Signal(syscall.SIGKILL)
	case "stop":
		return s.Signal(syscall.SIGSTOP)
	case "cut":
		return s.Machine.Unplug()
	default:
		return s.disk.Freeze()
	}
}

// bring brings it back.
func (b *bench) bring(s *server) error {
	switch b.fault {
	case "kill":
		<-s.Done()
		return s.Start()
	case "stop":
		return s.Signal(syscall.SIGCONT)
	case "cut":
		return s.Machine.Plug()
	default:
		if err := s.disk.Thaw(); err != nil {
			return err
		}
		code, err := s.ExitCode(20 * time.Second)
		if err != nil {
			return errors.Join(fmt.Errorf("the leader whose disk hung: %w", err), s.Kill())
		}
		if code == 0 {
			return errors.New("the leader whose disk hung ended without a failure")
		}
		return s.Start()
	}
}

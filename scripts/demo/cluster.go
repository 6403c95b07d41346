package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

// port is every server's one port.
const port = "9876"

// demo is the state of one run.
type demo struct {
	bin, image, manifest, kubectl, traefik, keepalived, report string
	kills, cuts                                                int

	dir string

	lab     *machines.Lab
	desk    *machines.Machine // where the administrator sits
	servers []*daemons.Host
	workers []*daemons.Host
	client  kubernetes.Interface
	front   front
	results results

	traefikAt map[string]string // its URL on each node
	routers   []router          // the machines with keepalived; the first one has its VIPs
}

// addHost makes a machine whose daemon will get these arguments.
func (d *demo) addHost(name string, number byte, args ...string) (*daemons.Host, error) {
	return daemons.NewHost(d.lab, filepath.Join(d.bin, "shepherd"), d.dir, name, number, args...)
}

// close ends everything and removes it, and says what it could not remove.
func (d *demo) close() error {
	if d.lab == nil {
		return os.RemoveAll(d.dir)
	}
	errs := []error{d.lab.Close()}
	for _, h := range slices.Concat(d.servers, d.workers) {
		errs = append(errs, h.Daemon.Kill())
		<-h.Gone()
	}
	for _, r := range d.routers {
		errs = append(errs, r.close())
	}
	errs = append(errs, removeCgroups(filepath.Base(d.dir)), os.RemoveAll(d.dir))
	return errors.Join(errs...)
}

// removeCgroups removes the demo's own tree from each hierarchy. Its processes
// are dead; the kernel may take a moment to let go of their cgroups.
func removeCgroups(name string) error {
	roots, err := filepath.Glob("/sys/fs/cgroup/*/" + name)
	if err != nil {
		return err
	}
	roots = append(roots, "/sys/fs/cgroup/"+name)
	var errs []error
	for _, root := range roots {
		var dirs []string
		err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
			if err == nil && e.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
		for _, dir := range slices.Backward(dirs) {
			errs = append(errs, removeCgroup(dir))
		}
	}
	return errors.Join(errs...)
}

func removeCgroup(dir string) error {
	deadline := time.Now().Add(time.Minute)
	for {
		err := syscall.Rmdir(dir)
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if !errors.Is(err, syscall.EBUSY) || time.Now().After(deadline) {
			return fmt.Errorf("remove cgroup %s: %w", dir, err)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// printLogs shows the end of each daemon's log, after a failure.
func (d *demo) printLogs() {
	for _, h := range slices.Concat(d.servers, d.workers) {
		fmt.Fprintf(os.Stderr, "\n-- %s, the last lines of its log\n%s\n", h.Name, h.Daemon.Tail(25))
	}
}

// kubeconfig is the first server's; it names all of them.
func (d *demo) kubeconfig() string { return filepath.Join(d.servers[0].Data(), "admin.kubeconfig") }

// connect makes a client that sits at the administrator's desk and reaches any
// living server, as sheepctl does.
func (d *demo) connect() error { return d.connectBy((&anyServer{d}).dial) }

func (d *demo) connectBy(dial func(ctx context.Context, network, address string) (net.Conn, error)) error {
	config, err := clientcmd.BuildConfigFromFlags("", d.kubeconfig())
	if err != nil {
		return err
	}
	config.QPS, config.Timeout = -1, 20*time.Second
	config.TLSClientConfig.ServerName = "localhost"
	config.Dial = dial
	d.client, err = kubernetes.NewForConfig(rest.CopyConfig(config))
	return err
}

// sheepctl runs the project's client at the desk and returns what it printed.
func (d *demo) sheepctl(ctx context.Context, args ...string) (string, error) {
	return d.runAt(ctx, d.desk, filepath.Join(d.bin, "sheepctl"), append([]string{"--kubeconfig", d.kubeconfig()}, args...)...)
}

func (d *demo) runAt(ctx context.Context, m *machines.Machine, program string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	cmd.Env = append(os.Environ(), "HOME="+d.dir)
	if err := m.Run(cmd); err != nil {
		return out.String(), fmt.Errorf("%s %s: %w\n%s%s", filepath.Base(program), strings.Join(args, " "), err, out.String(), errOut.String())
	}
	return out.String(), nil
}

// show prints what a command said, indented.
func show(out string) {
	for line := range strings.Lines(out) {
		fmt.Print("   ", line)
	}
}

// patience is how many times longer than on a quiet machine a step may take.
const patience = 5

// until polls fn until it is satisfied. An error of fn is only the reason that
// is shown when the time is up: the cluster is being broken on purpose.
func until(ctx context.Context, bound time.Duration, what string, fn func(context.Context) (bool, error)) error {
	bound *= patience
	ctx, cancel := context.WithTimeoutCause(ctx, bound, fmt.Errorf("timeout after %v: %s", bound, what))
	defer cancel()
	for {
		ok, err := fn(ctx)
		if ok {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), err)
		case <-time.After(10 * time.Millisecond):
		}
	}
}

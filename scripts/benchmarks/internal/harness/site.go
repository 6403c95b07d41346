package harness

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

// Place is where a server or an etcd member runs.
type Place struct {
	// Machine is nil for this one.
	Machine *machines.Machine
	// Dir gets its data directory.
	Dir string
	// Disk is the file system of Dir, or nil if that is the host's.
	Disk *Disk
}

// Address returns that port of the place's own machine, or else a free port on loopback.
func (p Place) Address(port string) (string, error) {
	if p.Machine == nil {
		return daemons.FreeAddress()
	}
	return net.JoinHostPort(p.Machine.IP, port), nil
}

// Site is where a cluster runs: a place for each member, and one for the client. Close it after an error too.
type Site struct {
	Places []Place
	// Desk is the client's machine, or nil for this one.
	Desk *machines.Machine
	// Change, if set, changes a member's command before each start.
	Change func(*exec.Cmd)

	dir string
	lab *machines.Lab
}

// NewSite has size places on loopback, with their data and logs in dir.
func NewSite(dir string, size int) *Site {
	return &Site{Places: slices.Repeat([]Place{{Dir: dir}}, size), dir: dir}
}

// memberName is a, b, c and so on.
func memberName(index int) string { return string(rune('a' + index)) }

func (s *Site) log(name string) string { return filepath.Join(s.dir, name+".log") }

// Separate gives each member a machine, and the client another one. It needs root.
func (s *Site) Separate() (err error) {
	if s.lab, err = machines.New(); err != nil {
		return err
	}
	if s.Desk, err = s.lab.Add("desk", 100); err != nil {
		return err
	}
	for i := range s.Places {
		if s.Places[i].Machine, err = s.lab.Add(memberName(i), byte(i+1)); err != nil {
			return err
		}
	}
	return nil
}

// MountDisks gives each member a file system of its own. The logs are not on those. It needs root.
func (s *Site) MountDisks() error {
	for i := range s.Places {
		own := filepath.Join(s.dir, memberName(i))
		if err := os.MkdirAll(own, 0o700); err != nil {
			return err
		}
		disk, err := NewDisk(own)
		if err != nil {
			return err
		}
		s.Places[i].Disk = disk
		s.Places[i].Dir = disk.Mount
	}
	return nil
}

// DialFromDesk is a Cluster.ChangeClient that connects from the client's machine.
func (s *Site) DialFromDesk(config *rest.Config) { config.Dial = s.Desk.Dial }

// Close kills the members, and removes the disks and the machines.
func (s *Site) Close(members []*daemons.Daemon) error {
	var errs []error
	for _, p := range s.Places {
		if p.Disk != nil {
			errs = append(errs, p.Disk.Thaw()) // nothing ends that waits for it
		}
	}
	errs = append(errs, daemons.KillAll(members))
	for _, p := range s.Places {
		if p.Disk != nil {
			errs = append(errs, p.Disk.Close())
		}
	}
	if s.lab != nil {
		errs = append(errs, s.lab.Close())
	}
	return errors.Join(errs...)
}

//go:build linux

package outages

import (
	"bytes"
	"context"
	"debug/elf"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// The commands of `sheepctl cluster` run their own code, and reach the lab's machines through these executors. This
// file has their files and their network, and pairs_programs_test.go what their programs and systemd do.

const (
	dataDir = "/var/lib/shepherd"
	binDir  = "/usr/local/bin"
)

// site is a machine.Simulation. Each of its hosts is either a server or a worker.
type site struct {
	*lab

	mu    sync.Mutex
	hosts map[string]*host
}

// host is a machine as ssh finds it.
type host struct {
	*site
	name string
	role layout.Role
	// isSpare keeps it out of the operator's list of workers, and rehearses says that it has a rehearsal.
	isSpare, rehearses atomic.Bool
	// away is a machine without power, or without its cable.
	away     atomic.Bool
	running  atomic.Bool
	upgraded atomic.Bool
	pid      atomic.Int32
	// busy is held while its service starts or stops. A mutex would stop the bubble's clock.
	busy chan struct{}
}

// newSite describes the machines that the lab has started.
func newSite(l *lab) *site {
	s := &site{lab: l, hosts: map[string]*host{}}
	s.addHost("s1", layout.Server).configure(layout.Settings{})
	for _, m := range l.allMachines() {
		s.addHost(m.name, layout.Agent).configure(layout.Settings{"join": m.servers})
	}
	for _, h := range s.hosts {
		h.running.Store(true)
	}
	// The commands look only at the headers of the programs.
	header := elf.Header64{Machine: uint16(elf.EM_X86_64), Version: 1}
	copy(header.Ident[:], elf.ELFMAG+"\x02\x01\x01")
	program, err := binary.Append(nil, binary.LittleEndian, header)
	l.must(errors.Join(err, os.Mkdir(s.release(), 0o700)))
	for _, name := range layout.Programs {
		l.must(os.WriteFile(filepath.Join(s.release(), name), program, 0o600))
	}
	return s
}

func (s *site) release() string { return filepath.Join(s.dir, "release") }

// addHost returns a blank machine. A role's name is followed by a number, unless the name is given.
func (s *site) addHost(name string, role layout.Role) *host {
	s.mu.Lock()
	defer s.mu.Unlock()
	if name == "" {
		name = fmt.Sprint(role, len(s.hosts))
	}
	s.hosts[name] = &host{site: s, name: name, role: role, busy: make(chan struct{}, 1)}
	return s.hosts[name]
}

func (s *site) host(name string) *host {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hosts[name]
}

func (s *site) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return s.dialer("laptop")(ctx, network, address)
}

// path returns where the lab has one of the machine's files.
func (h *host) path(name string) string {
	rest, isData := strings.CutPrefix(name, dataDir)
	switch {
	case !isData || strings.HasPrefix(name, remote.StagePrefix):
		return filepath.Join(h.dir, "roots", h.name, name)
	case h.role == layout.Server:
		return filepath.Join(h.dir, h.name, rest)
	case strings.HasPrefix(rest, "/agent/agent."):
		return filepath.Join(h.dir, h.name, "identity", filepath.Base(rest))
	}
	return filepath.Join(h.dir, h.name, "data", rest)
}

func (h *host) write(name string, text []byte) error {
	return errors.Join(os.MkdirAll(filepath.Dir(h.path(name)), 0o700), os.WriteFile(h.path(name), text, 0o600))
}

func (h *host) configure(settings layout.Settings) {
	h.check(h.write(h.role.Config(), []byte(layout.Header+settings.YAML())))
}

func (h *host) read(name string) ([]byte, error) {
	switch name {
	case "/proc/self/mountinfo":
		return h.mountinfo()
	case "/proc/sys/kernel/random/boot_id":
		if m := h.machine(h.name); m != nil {
			return []byte(m.BootID()), nil
		}
	}
	return os.ReadFile(h.path(name))
}

var drbdMount = regexp.MustCompile(`/\.drbd(\d+)/data (.* - \S+) \S+`)

// mountinfo has the machine's own mounts.
func (h *host) mountinfo() ([]byte, error) {
	all, err := os.ReadFile("/proc/self/mountinfo")
	own := []byte("1 0 0:0 / / rw - ext4 /dev/root rw\n")
	for line := range bytes.Lines(all) {
		if bytes.Contains(line, []byte(" "+filepath.Join(h.dir, h.name)+"/")) {
			own = append(own, drbdMount.ReplaceAll(line, []byte("/data $2 /dev/drbd$1"))...)
		}
	}
	return own, err
}

func unlessMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// serve adds an operation that needs nothing of its call.
func serve[In, Out any](s remote.Server, op remote.Op[In, Out], do func(In) (Out, error)) {
	remote.Handle(s, op, func(_ *remote.Call, in In) (Out, error) { return do(in) })
}

func serveAction[In any](s remote.Server, op remote.Op[In, remote.None], do func(*remote.Call, In) error) {
	remote.Handle(s, op, func(c *remote.Call, in In) (remote.None, error) { return remote.None{}, do(c, in) })
}

func serveConstant[In, Out any](s remote.Server, op remote.Op[In, Out], out Out) {
	serve(s, op, func(In) (Out, error) { return out, nil })
}

func (s *site) Executor(name string) remote.Server {
	h := s.host(name)
	if h == nil || h.away.Load() {
		return nil
	}
	e := remote.Server{}
	h.serveFiles(e)
	h.serveVolumes(e)
	h.serveNetwork(e)
	h.servePrograms(e)
	return e
}

func (h *host) serveFiles(e remote.Server) {
	remote.Handle(e, remote.Read, func(c *remote.Call, name string) (bool, error) {
		text, err := h.read(name)
		if err == nil {
			_, err = c.Output.Write(text)
		}
		return err == nil, unlessMissing(err)
	})
	serveAction(e, remote.Write, func(c *remote.Call, f remote.File) error {
		text, err := io.ReadAll(c.Input)
		return errors.Join(err, h.write(f.Path, text))
	})
	serve(e, remote.Stat, func(name string) (remote.Existence, error) {
		info, err := os.Stat(h.path(name))
		return remote.Existence{Exists: err == nil, IsDir: err == nil && info.IsDir()}, unlessMissing(err)
	})
	serve(e, remote.List, func(dir string) (names []string, _ error) {
		entries, err := os.ReadDir(h.path(dir))
		for _, entry := range entries {
			names = append(names, entry.Name())
		}
		return names, unlessMissing(err)
	})
	serveAction(e, remote.Remove, func(_ *remote.Call, name string) error { return os.RemoveAll(h.path(name)) })
	for _, op := range []remote.Op[string, remote.None]{remote.MakeDir, remote.MakeStage, remote.RemoveOtherStages} {
		serveConstant(e, op, remote.None{}) // a write makes its directory
	}
	serveConstant(e, remote.Sum, "")
	serveConstant(e, remote.Reuse, true)
}

// serveVolumes copies only the rows.
func (h *host) serveVolumes(e remote.Server) {
	rows := func(dir string) (string, error) {
		text, err := h.read(dir + "/rows")
		return string(text), unlessMissing(err)
	}
	serve(e, remote.Digest, rows)
	serve(e, remote.Measure, func(dir string) (int64, error) {
		if _, err := os.Stat(h.path(dir)); err != nil {
			return -1, unlessMissing(err)
		}
		text, err := rows(dir)
		return int64(len(text)), err
	})
	serve(e, remote.CheckVolume, func(v remote.Volume) (string, error) {
		meta := metav1.ObjectMeta{Name: v.Name, UID: types.UID(v.UID), Annotations: v.Annotations}
		return volume.CompareWithRecord(h.path(v.Dir), &corev1.PersistentVolume{ObjectMeta: meta})
	})
	serveAction(e, remote.Pack, func(c *remote.Call, dir string) error {
		text, errRead := rows(dir)
		_, errWrite := io.WriteString(c.Output, text)
		return errors.Join(errRead, errWrite)
	})
	serveAction(e, remote.Unpack, func(c *remote.Call, dir string) error {
		text, err := io.ReadAll(c.Input)
		return errors.Join(err, h.write(dir+"/rows", text))
	})
	serveAction(e, remote.Switch, func(_ *remote.Call, r remote.Rename) error { return os.Rename(h.path(r.From), h.path(r.To)) })
	serveConstant(e, remote.Free, 1<<40)
}

// reaches reports whether a service at an address accepts the machine's connections.
func (h *host) reaches(address string) bool {
	name, _, _ := net.SplitHostPort(address)
	for _, m := range h.allMachines() {
		if m.ip.String() == name {
			name = m.name
		}
	}
	other := h.host(name)
	return other != nil && other.running.Load() && !other.away.Load()
}

func (h *host) serveNetwork(e remote.Server) {
	serveAction(e, remote.Dial, func(c *remote.Call, address string) error {
		if !h.reaches(address) {
			return errors.New("connection refused")
		}
		conn, err := h.DialContext(c, "tcp", address)
		if err != nil {
			return err
		}
		defer conn.Close()
		defer context.AfterFunc(c, func() { conn.Close() })()
		go func() {
			_, _ = io.Copy(conn, c.Input) // the other direction ends too
			conn.Close()
		}()
		_, _ = io.Copy(c.Output, io.MultiReader(strings.NewReader("\x00"), conn)) // the client sees the end
		return nil
	})
	serve(e, remote.Reach, func(addresses []string) (bool, error) { return slices.ContainsFunc(addresses, h.reaches), nil })
	serveConstant(e, remote.Source, "")
	serveConstant(e, remote.CheckFirewall, remote.Firewall{})
	serve(e, remote.Listen, func(string) (remote.None, error) { return remote.None{}, errors.ErrUnsupported })
}

// bootTime is how long a machine is away for a reboot.
const bootTime = 10 * time.Second

//go:build linux

package outages

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

func (h *host) servePrograms(e remote.Server) {
	serve(e, remote.Inspect, func(bool) (remote.Facts, error) { return h.inspect() })
	serveAction(e, remote.Run, func(c *remote.Call, p remote.Program) error {
		out, err := h.run(c, p)
		_, errWrite := io.WriteString(c.Output, out)
		return errors.Join(err, errWrite)
	})
	serveAction(e, remote.RunAndMark, func(c *remote.Call, m remote.Marked) error {
		out, err := h.run(c, m.Program)
		if err != nil {
			return err
		}
		if _, err := io.WriteString(c.Output, out); err != nil {
			return err
		}
		return h.write(m.Path, []byte(m.Text))
	})
	serveAction(e, remote.SetAside, func(_ *remote.Call, a remote.Aside) error { return h.setAside(a) })
	serve(e, remote.ReadOldServers, func(o backup.OldServers) ([]backup.LaterState, error) {
		o.DataDir = h.path(o.DataDir)
		return o.Read()
	})
	serveAction(e, remote.ReplacePrograms, func(*remote.Call, remote.Release) error {
		h.upgraded.Store(true)
		return nil
	})
	serve(e, remote.Reboot, func(remote.None) (string, error) {
		h.away.Store(true)
		h.background.Go(func() {
			h.shutDown()
			time.Sleep(bootTime)
			h.boot()
		})
		return "", nil
	})
	serveConstant(e, remote.EnsureRestic, "")
	serveConstant(e, remote.CheckDRBD, remote.DRBD{})
}

func (h *host) inspect() (remote.Facts, error) {
	f := remote.Facts{Hostname: h.name, Arch: "amd64", Time: time.Now().Add(-time.Second), State: "running", Address: h.name}
	config, err := h.read(h.role.Config())
	if err != nil {
		return f, unlessMissing(err)
	}
	s := remote.Service{Config: string(config)}
	if h.running.Load() {
		s.Running = "earlier"
	}
	if h.running.Load() && h.upgraded.Load() {
		program, errProgram := os.ReadFile(filepath.Join(h.release(), "shepherd"))
		s.Running, err = fmt.Sprintf("%x", sha256.Sum256(program)), errProgram
	}
	f.Bin, f.Services = binDir, map[layout.Role]remote.Service{h.role: s}
	return f, err
}

func (h *host) setAside(a remote.Aside) (err error) {
	if a.Role != h.role {
		return nil
	}
	h.rehearses.Store(false)
	aside := h.path(fmt.Sprintf("%s/set-aside/%s-%d", a.DataDir, a.Role, time.Now().UnixNano()))
	err = os.MkdirAll(aside, 0o700)
	for _, name := range a.Names {
		err = errors.Join(err, unlessMissing(os.Rename(h.path(a.DataDir+"/"+name), filepath.Join(aside, name))))
	}
	if h.role == layout.Agent {
		err = errors.Join(err, os.RemoveAll(filepath.Join(h.dir, h.name, "identity")))
	}
	if !a.KeepConfig {
		err = errors.Join(err, os.RemoveAll(h.path(h.role.Config())))
	}
	return err
}

func valueOf(args []string, flag string) string {
	if i := slices.Index(args, flag); i >= 0 {
		return args[i+1]
	}
	return ""
}

// run fails the test for a program that it does not know.
func (h *host) run(ctx context.Context, p remote.Program) (string, error) {
	has := func(word string) bool { return slices.Contains(p.Args[1:], word) }
	switch program := path.Base(p.Args[0]); {
	case program == "systemctl":
		return h.systemctl(p.Args[1:])
	case program == "readlink":
		return os.Readlink(h.path(p.Args[1]))
	case has("version"):
		return "shepherd " + wire.ThisRelease().String(), nil
	case has("--dry-run"), has("check"), has("inspect"), program == "journalctl":
		return "", nil
	case program == "stat":
		return "", errors.New("the simulated DRBD has no files")
	case has("cleanup"):
		h.shutDown()
		return "", nil
	case has("install"):
		return "", h.install(p)
	case has("restore"):
		return h.restore(p)
	case has("confirm-restore"):
		return "", h.confirm(ctx)
	case has("--raw"):
		api, err := h.admin()
		if err != nil {
			return "", err
		}
		text, err := api.CoreV1().RESTClient().Get().AbsPath(valueOf(p.Args, "--raw")).DoRaw(ctx)
		return string(text), err
	}
	h.Errorf("lab: %s cannot run %q", h.name, p.Args)
	return "", errors.ErrUnsupported
}

func (h *host) systemctl(args []string) (string, error) {
	has := func(word string) bool { return slices.Contains(args, word) }
	switch {
	case !has(h.role.Unit()):
		return "0", nil
	case has("MainPID") && h.running.Load():
		return fmt.Sprint(h.pid.Load() + 1), nil
	case has("MainPID"):
		return "0", nil
	case has("is-enabled"):
		return "enabled", nil
	}
	if has("stop") || has("disable") || has("restart") {
		h.stop()
	}
	if has("start") || has("enable") || has("restart") {
		h.start()
	}
	return "", nil
}

func (h *host) exclusively(work func()) {
	h.busy <- struct{}{}
	defer func() { <-h.busy }()
	work()
}

// stop leaves an agent's pods running.
func (h *host) stop() {
	h.exclusively(func() {
		switch m := h.machine(h.name); {
		case !h.running.Swap(false):
		case m == nil:
			h.check(h.server(h.name).Stop())
		default:
			m.StopAgent()
			m.resetConnections()
		}
	})
}

func (h *host) start() {
	h.exclusively(func() {
		if h.running.Swap(true) {
			return
		}
		h.pid.Add(1)
		m := h.machine(h.name)
		if m == nil {
			h.startServer(h.name)
			return
		}
		settings, err := layout.ReadSettings(h.path(h.role.Config()))
		h.check(err)
		copy(m.servers, settings["join"])
		if m.IsOn() {
			m.resetConnections()
			m.StartAgent()
		} else {
			m.powerOn()
		}
	})
}

// shutDown ends a worker's pods in order.
func (h *host) shutDown() {
	h.exclusively(func() {
		h.running.Store(false)
		if m := h.machine(h.name); m != nil && m.IsOn() {
			m.shutDown()
			m.mountDisk() // ssh still leads there
		}
	})
}

// cutPower makes a machine fail. Its disks stay as they are.
func (h *host) cutPower() {
	h.away.Store(true)
	m := h.machine(h.name)
	if m == nil {
		h.stop()
		return
	}
	h.exclusively(func() {
		h.running.Store(false)
		m.cutPower()
	})
}

// cutCable leaves a worker and its pods running.
func (h *host) cutCable() {
	h.away.Store(true)
	m := h.machine(h.name)
	m.unplugged.Store(true)
	m.silenceAgent(true)
}

// boot also plugs the cable in again.
func (h *host) boot() {
	if m := h.machine(h.name); m != nil && m.unplugged.Swap(false) {
		m.silenceAgent(false)
	}
	if _, err := h.read(h.role.Config()); err == nil {
		h.start()
	}
	h.away.Store(false)
}

func (h *host) install(p remote.Program) error {
	settings, err := layout.ReadSettings(h.path(p.Dir + "/settings"))
	if err != nil {
		return err
	}
	h.configure(settings)
	if h.role == layout.Server {
		h.start()
		return nil
	}
	token, err := pki.ParseToken(strings.TrimSpace(string(p.Input)))
	if err == nil {
		err = h.joinMachine(h.name, settings["join"], token)
	}
	h.running.Store(err == nil)
	return err
}

func (h *host) restore(p remote.Program) (string, error) {
	b, err := backup.Open(h.path(p.Dir+"/backup"), nil)
	if err != nil {
		return "", err
	}
	epoch, err := strconv.ParseUint(cmp.Or(valueOf(p.Args, "--epoch"), "0"), 10, 64)
	if err != nil {
		return "", err
	}
	epoch = max(epoch, consensus.NextEpoch(b.Header.Epoch, time.Now().AddDate(30, 0, 0))) // a bubble begins before all epochs
	cfg := backup.RestoreConfig{DataDir: h.path(dataDir), Name: h.name, Address: h.name + ":1", Epoch: epoch, Now: time.Now()}
	cfg.Rehearse = slices.Contains(p.Args, "--rehearse")
	cfg.HoldVolumes = slices.Contains(p.Args, "--hold-volumes")
	if file := valueOf(p.Args, "--later-states"); file != "" {
		if cfg.LaterStates, err = backup.LoadLaterStates(h.path(file)); err != nil {
			return "", err
		}
	}
	released := strings.FieldsFunc(valueOf(p.Args, "--release-nodes"), func(r rune) bool { return r == ',' })
	done, err := b.RestoreReleasing(cfg, released)
	if err != nil {
		return "", err
	}
	return done.Protections.String() + "\n", nil
}

// admin returns a client of the machine's own server.
func (h *host) admin() (*kubernetes.Clientset, error) {
	config, err := clientcmd.BuildConfigFromFlags("", h.path(dataDir+"/admin.kubeconfig"))
	if err != nil {
		return nil, err
	}
	return kubernetes.NewForConfig(h.connect(config))
}

func (h *host) confirm(ctx context.Context) error {
	api, err := h.admin()
	if err != nil {
		return err
	}
	nodes, err := api.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	epoch, err := pending.Epoch(nodes)
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:"%d"}}}`, wire.AnnotationRestoreEpoch, epoch)
	for _, node := range nodes.Items {
		_, errPatch := api.CoreV1().Nodes().Patch(ctx, node.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		err = errors.Join(err, errPatch)
	}
	return err
}

package simnode

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/host/mounts"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	ingressproxy "github.com/shepherd-project/shepherd/agent/ingress/proxy"
	"github.com/shepherd-project/shepherd/api/base/datadir"
)

// heartbeatInterval and stopTimeout are those of a real agent.
const heartbeatInterval, stopTimeout = 10 * time.Second, 5 * time.Minute

// MachineConfig is what a Machine needs. All fields are required.
type MachineConfig struct {
	Name string
	IP   netip.Addr
	// Dir gets the machine's files and mounts.
	Dir     string
	Servers []string
	TLS     func() (*tls.Config, error)
	// DialServer connects the agent to a server, and DialPod the ingress proxy to an endpoint.
	DialServer, DialPod func(ctx context.Context, network, address string) (net.Conn, error)
	// Ping is as in Config.
	Ping func(netip.Addr) (time.Duration, bool)
	DRBD *DRBDNetwork
	// IsReady decides the exec probes of a process.
	IsReady func(Process) bool
	// Unplug takes the machine off the network for a drill, and returns when it is back.
	Unplug func(time.Duration)
	// OnError gets the error with which an agent has ended by itself.
	OnError func(error)
	Logger  hclog.Logger
}

// Process is a pod with a running container.
type Process struct {
	Pod
	IP  netip.Addr
	Env map[string]string
}

// Machine is a node in a synctest bubble, which a test can switch on and off. Besides the parts that Run has, it has
// the real ingress proxy and eviction, and responds to the servers' requests. Its volumes are real mounts, so it
// needs root and a mount namespace. It has no fencing, because leases follow the kernel's clock.
//
// One goroutine at a time may start or stop the machine or its agent. All other methods are safe for concurrent use.
type Machine struct {
	cfg      MachineConfig
	drbd     *DRBD
	diskFull atomic.Bool
	storage  atomic.Pointer[Storage]
	boot     atomic.Pointer[boot] // nil while the machine is off

	agent     *agent
	stopAgent func() // nil while no agent runs
}

// boot is what outlives an agent, but not the power.
type boot struct {
	host  *Host
	held  *datadir.Dir
	proxy *ingressproxy.Embedded
	stop  func()
}

// NewMachine returns a machine that is off.
func NewMachine(cfg MachineConfig) *Machine {
	m := &Machine{cfg: cfg}
	m.drbd = cfg.DRBD.Add(cfg.IP, m.runDir())
	return m
}

func (m *Machine) dataDir() string { return filepath.Join(m.cfg.Dir, "data") }
func (m *Machine) runDir() string  { return filepath.Join(m.cfg.Dir, "run") }

// VolumeDir returns the directory of a local volume.
func (m *Machine) VolumeDir(volume string) string {
	return filepath.Join(m.dataDir(), "local-volumes", volume)
}

// IsOn reports whether the machine has power.
func (m *Machine) IsOn() bool { return m.boot.Load() != nil }

// BootID is "" while the machine is off.
func (m *Machine) BootID() string {
	if b := m.boot.Load(); b != nil {
		return b.host.bootID
	}
	return ""
}

// PowerOn boots the machine, and starts its agent.
func (m *Machine) PowerOn() error {
	err := errors.Join(os.MkdirAll(filepath.Join(m.dataDir(), "agent"), 0o700), os.MkdirAll(m.runDir(), 0o700))
	if err != nil {
		return err
	}
	held, err := datadir.Hold(m.dataDir())
	if err != nil {
		return err
	}
	b := &boot{held: held, proxy: ingressproxy.NewEmbedded(m.runDir(), m.cfg.DialPod)}
	b.host = NewHost(rand.Text(), func(pod Pod) { m.addWriter(b.host, pod) })
	b.host.isReady = func(uid string) bool {
		process, runs := b.host.process(uid)
		return runs && m.cfg.IsReady(process)
	}
	b.stop = m.start(b.host.Run)
	m.boot.Store(b)
	m.StartAgent()
	return nil
}

// start runs work until stop is called, which waits for its end.
func (m *Machine) start(work func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := work(ctx); ctx.Err() == nil {
			m.cfg.OnError(err)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// StartAgent starts an agent, which adopts the running pods.
func (m *Machine) StartAgent() {
	m.agent = newAgent(Config{
		NodeName: m.cfg.Name, NodeIP: m.cfg.IP, Servers: m.cfg.Servers, TLS: m.cfg.TLS, Ping: m.cfg.Ping,
		DataDir: m.dataDir(), RunDir: m.runDir(),
		HeartbeatInterval: heartbeatInterval, Host: m.boot.Load().host, DRBD: m.drbd, Logger: m.cfg.Logger,
	})
	m.agent.on = m
	m.agent.held = m.boot.Load().held
	m.stopAgent = m.start(m.agent.run)
}

// StopAgent ends the agent, if one runs. The pods and the proxy go on.
func (m *Machine) StopAgent() {
	if m.stopAgent == nil {
		return
	}
	m.stopAgent()
	m.stopAgent = nil
	if m.agent.transport != nil {
		m.agent.transport.CloseIdleConnections()
	}
}

// ShutDown follows agent.Agent.StopPods and what comes after it, and then cuts the power.
func (m *Machine) ShutDown() error {
	a, deadline := m.agent, time.Now().Add(stopTimeout)
	ctx, cancel := context.WithDeadline(context.Background(), deadline)
	defer cancel()
	a.problems.Report(problem.Shutdown())
	a.podSync.ShutDown(ctx, deadline)
	m.StopAgent()
	a.local.Renew()
	podsStopped := make(chan struct{})
	close(podsStopped)
	err := a.replicas.ShutDown(ctx, deadline, podsStopped)
	return errors.Join(err, a.volumes.Local().Seal(), m.PowerOff())
}

// PowerOff ends everything at once. The caller cuts the network first, or the agent could still send.
func (m *Machine) PowerOff() error {
	b := m.boot.Swap(nil)
	if b == nil {
		return nil
	}
	m.StopAgent()
	b.stop()
	m.drbd.PowerCut()
	if err := errors.Join(b.held.Close(), mounts.Detach(m.runDir()), mounts.Detach(m.dataDir())); err != nil {
		return err
	}
	return tree.Remove(context.Background(), m.runDir())
}

// SetDiskFull fills or frees the disk, as far as the agent's measurements go. Its writes still succeed.
func (m *Machine) SetDiskFull(full bool) { m.diskFull.Store(full) }

// IsDiskFull returns what SetDiskFull has set.
func (m *Machine) IsDiskFull() bool { return m.diskFull.Load() }

// Processes returns what really runs, whatever the API says.
func (m *Machine) Processes() (all []Process) {
	b := m.boot.Load()
	if b == nil {
		return nil
	}
	for _, pod := range b.host.Running() {
		if process, runs := b.host.process(pod.UID); runs {
			all = append(all, process)
		}
	}
	return all
}

// Proxy returns the ingress proxy's handler for a client of port 80, or nil if the machine is off.
func (m *Machine) Proxy(client netip.Addr) http.Handler {
	b := m.boot.Load()
	if b == nil {
		return nil
	}
	return b.proxy.Handler(netip.AddrPortFrom(m.cfg.IP, 80), client)
}

// addWriter tells DRBD of a pod that has mounted a replicated volume.
func (m *Machine) addWriter(host *Host, pod Pod) {
	// The patterns are valid, so Glob cannot fail.
	copies, _ := filepath.Glob(filepath.Join(m.runDir(), ".drbd*", "data"))
	mounted, _ := filepath.Glob(filepath.Join(m.cfg.Dir, "*", "volumes", pod.UID, "*"))
	for _, dir := range copies {
		for _, target := range mounted {
			if !isSameFile(dir, target) {
				continue
			}
			if err := m.drbd.Write(dir, host.Process(pod.UID)); err != nil {
				m.cfg.OnError(err)
			}
		}
	}
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

func (h *Host) process(uid string) (_ Process, runs bool) {
	ips := h.network.PodIPs(uid)
	h.mu.Lock()
	defer h.mu.Unlock()
	p := h.pods[uid]
	if p == nil || !p.isRunning() || len(ips) == 0 {
		return Process{}, false
	}
	env := map[string]string{}
	for _, variable := range p.env {
		name, value, _ := strings.Cut(variable, "=")
		env[name] = value
	}
	return Process{Pod: Pod{p.UID, p.Namespace, p.Name}, IP: ips[0], Env: env}, true
}

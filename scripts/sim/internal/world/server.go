package world

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/fsm"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/safety"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/workload"
)

const serverPort = 9876

// serverDaemon runs a whole server, as cmd/shepherd does.
type serverDaemon struct {
	*daemon
	running   *server.Server // nil while it is down or starts
	bootstrap bool
	oldLevel  bool     // it runs a build with the command level before this one
	rotten    []string // the files in which its disk has flipped a bit
	backup    []byte   // to be restored before the next start
}

func (w *world) newServer(name string, ip netip.Addr) *serverDaemon {
	s := &serverDaemon{daemon: w.newDaemon(name, ip)}
	s.oldLevel = slices.ContainsFunc(w.plan.Faults, func(f plan.Fault) bool { // the first server would raise the level alone
		return f.Kind == plan.OldLevel && (f.Target == name || len(w.servers) == 0)
	})
	s.main, s.onExit = s.run, func() { s.running = nil }
	w.serversByName[name] = s
	return s
}

func (s *serverDaemon) address() string { return netip.AddrPortFrom(s.IP, serverPort).String() }

func (s *serverDaemon) run() error {
	if s.backup != nil {
		if err := s.restoreBackup(); err != nil {
			return err
		}
	}
	if err := s.w.copyToken(pki.RoleServer); err != nil {
		s.w.trace.Logf(s.Name, "the join token was not copied: %v", err)
	}
	process := s.process
	cfg := s.config()
	cfg.Exit = func(reason error) { s.exit(process, reason) }
	cfg.Handle, cfg.Propose = s.handle, s.propose
	running, err := server.Start(context.Background(), cfg)
	if err != nil {
		return err
	}
	if s.process == process {
		s.running = running
	}
	go s.w.safety.Follow(s.Name, running.Store)
	return running.Wait()
}

// pause is the fault slow-writes. It delays one call in every few.
func (s *serverDaemon) pause(every int) {
	if s.slowWrites > 0 && rand.N(every) == 0 {
		time.Sleep(rand.N(s.slowWrites))
	}
}

func (s *serverDaemon) handle(ctx context.Context, req *wire.Request, next func(context.Context, *wire.Request) *wire.Response) *wire.Response {
	if running := s.running; running != nil && !s.stalled { // a stall can outlast a term, right after the server's own check
		if term, leading := running.Node().Leadership(); leading && term > req.Term {
			s.w.trace.Failf("resend", "%s handles a request for term %d in term %d", s.Name, req.Term, term)
		}
	}
	if req.Attempt > 1 {
		s.w.trace.Count("resent requests")
		s.pause(3) // so that the outcome of the first copy may be forgotten
	}
	s.pause(8)
	defer s.pause(8)
	return next(ctx, req)
}

func (s *serverDaemon) propose(ctx context.Context, cmd fsm.Command, next func(context.Context, fsm.Command) (fsm.Result, error)) (fsm.Result, error) {
	s.w.safety.Proposed(s.Name, cmd)
	s.pause(8)
	var before safety.Before
	if running := s.running; running != nil {
		before.Term, _ = running.Node().Leadership()
		before.Expired = running.Store().View().Expired(cmd.ID)
	}
	result, err := next(ctx, cmd)
	if err == nil {
		s.w.safety.Decided(cmd, before, result)
	}
	return result, err
}

func (s *serverDaemon) config() server.Config {
	p, cfg := &s.w.plan, server.DefaultConfig()
	cfg.DataDir, cfg.Name, cfg.Advertise, cfg.Logger = dataDir, s.Name, s.address(), s.w.logger(s.Name)
	cfg.Listen = func(context.Context) (net.Listener, error) { return net.Listen("tcp", s.address()) }
	if cfg.Bootstrap = s.bootstrap; !s.bootstrap {
		cfg.Join, cfg.TokenFile = slices.DeleteFunc(s.w.addresses(), func(a string) bool { return a == s.address() }), tokenFile
	}
	if s.oldLevel {
		cfg.Store.Level = fsm.Level - 1
	}
	if p.SnapshotEvery > 0 {
		cfg.Cluster.SnapshotThreshold, cfg.Cluster.TrailingLogs, cfg.Cluster.Timing.Snapshot = uint64(p.SnapshotEvery), uint64(p.SnapshotEvery/2), time.Second
	}
	cfg.Store.MaxOutcomes = cmp.Or(p.Outcomes, cfg.Store.MaxOutcomes)
	s.limitMemory(&cfg)
	cfg.API.BookmarkInterval = p.Think
	// Shorter than the defaults, so that a fault can outlast them.
	cfg.Controllers.NodeMonitorGrace, cfg.Controllers.EvictionGrace, cfg.Controllers.NodePeriod = 4*heartbeatInterval, 5*time.Second, 2*time.Second
	cfg.Controllers.RebalanceDelay, cfg.Controllers.AutoscalerPeriod = 5*time.Second, 5*time.Second
	must(cfg.Controllers.LoadBalancerRange.Set(workload.VIPs))
	return cfg
}

func (w *world) addresses() (list []string) {
	for _, s := range w.servers {
		list = append(list, s.address())
	}
	return list
}

// leader returns the server that leads in the highest term, or nil.
func (w *world) leader() (best *serverDaemon) {
	var highest uint64
	for _, s := range w.servers {
		if s.running != nil && s.frozen == 0 {
			if term, leading := s.running.Node().Leadership(); leading && term > highest && s.running != nil {
				best, highest = s, term
			}
		}
	}
	return best
}

// whole returns nil if all servers are ready voters of this build's level, with equal states.
func (w *world) whole() error {
	leader := w.leader()
	if leader == nil {
		return errors.New("no server leads")
	}
	running := leader.running
	index, _ := running.Store().Hash()
	members := running.Node().Members()
	if len(members) != len(w.servers) || slices.ContainsFunc(members, func(m wire.Member) bool { return m.Role != wire.RoleVoter && m.Role != wire.RoleLeader }) {
		return fmt.Errorf("the members are %+v", members)
	}
	if level := running.Store().View().Level(); level != fsm.Level && !slices.ContainsFunc(w.servers, func(s *serverDaemon) bool { return s.oldLevel }) {
		return fmt.Errorf("the command level is %d", level)
	}
	for _, s := range w.servers {
		if err := w.sendTo(s, http.MethodGet, "/readyz", ""); err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
		if s.running == nil || s.running.Store().Applied() < index {
			return fmt.Errorf("%s has not applied entry %d", s.Name, index)
		}
		w.safety.Compare(s.Name, s.running.Store())
	}
	return nil
}

func (w *world) anyServer() *serverDaemon { return w.servers[rand.N(len(w.servers))] }

// send makes a request of the administrator at any server.
func (w *world) send(method, path, body string) error {
	return w.sendTo(w.anyServer(), method, path, body)
}

func (w *world) sendTo(s *serverDaemon, method, path, body string) error {
	_, err := w.request(s, method, path, body)
	return err
}

func (w *world) request(s *serverDaemon, method, path, body string) ([]byte, error) {
	return request(w.admin, s, method, path, body)
}

// request returns the body of a successful response. A PATCH is a JSON patch if it is a list, and otherwise a merge patch.
func request(client *http.Client, s *serverDaemon, method, path, body string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "https://"+s.address()+path, strings.NewReader(body))
	must(err)
	switch {
	case method != http.MethodPatch:
		req.Header.Set("Content-Type", "application/json")
	case strings.HasPrefix(body, "["):
		req.Header.Set("Content-Type", "application/json-patch+json")
	default:
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= http.StatusMultipleChoices {
		return nil, &workload.StatusError{Code: resp.StatusCode, Text: string(text), Retry: resp.Header.Get("Retry-After") != ""}
	}
	return text, err
}

// Package notify tells the operator of findings without being asked.
//
//	leader.go    turns the leader's reports into replicated records, and delivers them
//	quorum.go    runs on every server, and says that it has lost its quorum, from a file of its own
//	notifier.go  is the step that both share: plan, write, and send beside the loop
//	routes.go    serves `sheepctl notify`; the leader carries out every request
//
// internal/plan makes the decisions, and internal/target speaks the protocols.
package notify

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/notify/internal/target"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/fsm"
)

// tick is how often the loops look for retries and heartbeats that are due.
const tick = 5 * time.Second

// Node is this server's part in the cluster. consensus.Node is one.
type Node interface {
	loop.Leadership
	Name() string
	Now() time.Time
	Ready() error
	ReadIndex(context.Context) error
	ReachesLeader() bool
	Unheard() []wire.Server
	Ages(context.Context) (map[string]time.Duration, error)
	Propose(context.Context, fsm.Command) (fsm.Result, error)
	Forward(context.Context, *wire.Request) (*wire.Response, error)
}

// Config is what a Service needs.
type Config struct {
	Node      Node
	Store     *fsm.Store
	ClusterID string
	// DataDir gets a copy of the targets, sealed with Keys.
	DataDir string
	Keys    *seal.Ring
	// Reports has the leader's complete judgements.
	Reports <-chan *findings.Report
	// Maintenance reports whether a drill's fault or an operation on the machines explains problems.
	Maintenance func() bool
	Logger      hclog.Logger
	Registerer  prometheus.Registerer
}

// Service is one server's part in notifications. It is safe for concurrent use.
type Service struct {
	cfg    Config
	runner *loop.Runner
	health health
	report atomic.Pointer[findings.Report] // the newest of this term, or nil
	// The loops wait for these beside their tickers.
	wakeLeader, wakeQuorum chan struct{}
}

// New returns a service that sends nothing until Run and WatchQuorum are called.
func New(cfg Config) (*Service, error) {
	runner, err := loop.NewRunner(cfg.Logger, cfg.Registerer)
	if err != nil {
		return nil, err
	}
	return &Service{cfg: cfg, runner: runner, wakeLeader: make(chan struct{}, 1), wakeQuorum: make(chan struct{}, 1)}, nil
}

// Wake must be called after each change of Resource.
func (s *Service) Wake() {
	loop.Wake(s.wakeLeader)
	loop.Wake(s.wakeQuorum)
}

// Failing returns the targets whose last delivery has failed. Only the leader knows them.
func (s *Service) Failing() []findings.FailingTarget {
	set, err := readSettings(s.cfg.Store.View())
	if err != nil {
		return nil // the leader's loop logs it
	}
	var failing []findings.FailingTarget
	for _, t := range set.Targets {
		if status := s.health.describe(t); status.Error != "" {
			effect := s.effectOfFailure(t, set.Targets)
			failing = append(failing, findings.FailingTarget{Name: t.Name, Error: status.Error, Effect: effect})
		}
	}
	return failing
}

// Untried returns the names of the targets to which this server has sent nothing in its term.
func (s *Service) Untried() (names []string) {
	set, err := readSettings(s.cfg.Store.View())
	if err != nil {
		return nil // the leader's loop logs it
	}
	for _, t := range set.Targets {
		if status := s.health.describe(t); status.Error == "" && status.Delivered.IsZero() {
			names = append(names, t.Name)
		}
	}
	return names
}

// effectOfFailure returns "" for the usual effect.
func (s *Service) effectOfFailure(t target.Target, all []target.Target) string {
	switch {
	case t.Type == target.Heartbeat:
		return "its service cannot tell whether the cluster is alive"
	case s.health.all(hasFailed, all...):
		return "nobody hears of any problem, and heartbeats stop while a message is waiting"
	case !s.health.all(hasFailed, t):
		return "the refused recipients hear of no problem; the others get their mail"
	}
	return ""
}

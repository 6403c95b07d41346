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
	"net/http"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/cluster"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/fsm"
)

// tick is how often the loops look for retries and heartbeats that are due.
const tick = 5 * time.Second

// Config is what a Service needs.
type Config struct {
	Node      *cluster.Node
	Store     *fsm.Store
	ClusterID string
	// DataDir gets a copy of the targets, sealed with Keys.
	DataDir string
	Keys    *seal.Ring
	// Reports has the leader's complete judgements.
	Reports <-chan *findings.Report
	// Maintenance reports whether a drill's fault or an operation on the machines explains problems.
	Maintenance func() bool
	Admin       func(*http.Request) bool
	Logger      hclog.Logger
}

// Service is one server's part in notifications. It is safe for concurrent use.
type Service struct {
	cfg    Config
	health health
	// The loops wait for these beside their tickers.
	wakeLeader, wakeQuorum chan struct{}
}

// New returns a service that sends nothing until Run is called.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, wakeLeader: make(chan struct{}, 1), wakeQuorum: make(chan struct{}, 1)}
}

// Run returns when ctx has ended, and with it all deliveries.
func (s *Service) Run(ctx context.Context) {
	var loops sync.WaitGroup
	loops.Go(func() { s.watchQuorum(ctx) })
	s.followLeadership(ctx)
	loops.Wait()
}

// Wake must be called after each change of Resource.
func (s *Service) Wake() {
	for _, wake := range []chan struct{}{s.wakeLeader, s.wakeQuorum} {
		select {
		case wake <- struct{}{}:
		default:
		}
	}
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
			failing = append(failing, findings.FailingTarget{Name: t.Name, Error: status.Error})
		}
	}
	return failing
}

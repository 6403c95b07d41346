package storagequota

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/fsm"
)

// Path is where a server tells its peers its memory, on the link.
const Path = "/memory"

const (
	// pollInterval is also the timeout of a poll.
	pollInterval = 2 * time.Second
	// memberInterval is how often the leader looks for a new voter while it takes writes.
	memberInterval = 50 * time.Millisecond
)

type report struct {
	ID     string `json:"id"`
	Memory int64  `json:"memory"`
}

// Handler serves Path for the server with that ID and memory, in bytes.
func Handler(id string, memory *atomic.Int64) rpc.Handler {
	return rpc.NoBody(func(*http.Request) (report, error) { return report{id, memory.Load()}, nil })
}

// Node is this server's part in the cluster. consensus.Node is one.
type Node interface {
	loop.Leadership
	ID() string
	Members() []wire.Member
	LinkTransport() http.RoundTripper
	Propose(context.Context, fsm.Command) (fsm.Result, error)
}

// Config configures a Keeper. All fields must be set.
type Config struct {
	Node   Node
	Store  *fsm.Store
	Memory *atomic.Int64 // of this server, in bytes
	// Apply gets each new quota, in bytes. Calls do not overlap.
	Apply      func(quota int64)
	Logger     hclog.Logger
	Registerer prometheus.Registerer
}

// Keeper keeps the record and the quota current while its server leads. It is safe for concurrent use.
type Keeper struct {
	cfg    Config
	runner *loop.Runner
	wake   chan struct{}

	mu      sync.Mutex
	term    uint64    // in which current was read from the state
	current record    // in force; it may not be stored yet
	looked  time.Time // when BeforeWrite last looked at the voters
}

// New returns a Keeper, and applies the quota of this server alone.
func New(cfg Config) (*Keeper, error) {
	runner, err := loop.NewRunner(cfg.Logger, cfg.Registerer)
	if err != nil {
		return nil, err
	}
	cfg.Apply(quotaFor(cfg.Memory.Load()))
	return &Keeper{cfg: cfg, runner: runner, wake: make(chan struct{}, 1)}, nil
}

// Run polls the voters while this server leads, until stopCh is closed.
func (k *Keeper) Run(stopCh <-chan struct{}) { loop.WhileLeading(k.cfg.Node, stopCh, k.lead) }

func (k *Keeper) lead(term uint64, stopCh <-chan struct{}) {
	reconcile := func(ctx context.Context) (loop.Result, error) {
		k.BeforeWrite() // those of the controllers
		if err := k.store(ctx, term, k.poll(ctx)); err != nil {
			return loop.Result{}, fmt.Errorf("record the voters' memory: %w", err)
		}
		return loop.Result{}, nil
	}
	// The recorded quota applies at once. The first poll lets the writes that have waited for a leader go first.
	applyRecorded := func(context.Context) { k.BeforeWrite() }
	k.runner.Run(stopCh, loop.Loop{
		Name: "storage quota", Reconcile: reconcile, Delay: memberInterval, Period: pollInterval, Kick: k.wake,
		Beside: []func(context.Context){applyRecorded},
	})
}

// BeforeWrite makes sure that a new leader's first write meets the recorded quota, and that a new
// voter is polled before the state can outgrow it. It does no I/O.
func (k *Keeper) BeforeWrite() {
	term, leading := k.cfg.Node.Leadership()
	k.mu.Lock()
	defer k.mu.Unlock()
	if leading && term > k.term {
		k.term = term
		k.applyLocked(k.recorded(k.cfg.Store.View()))
	}
	if !leading || time.Since(k.looked) < memberInterval {
		return
	}
	k.looked = time.Now()
	for _, id := range k.voters() {
		if _, known := k.current.Memory[id]; !known {
			loop.Wake(k.wake)
		}
	}
}

// recorded is the stored record, brought up to date with what this server knows without a poll.
func (k *Keeper) recorded(view *fsm.View) record {
	stored, err := decode(view.Get(key))
	if err != nil {
		k.cfg.Logger.Warn("the record of the voters' memory is unreadable, and will be replaced", "error", err)
	}
	return stored.next(k.voters(), k.ownReport(), view.Size())
}

func (k *Keeper) ownReport() map[string]int64 {
	return map[string]int64{k.cfg.Node.ID(): k.cfg.Memory.Load()}
}

func (k *Keeper) voters() (ids []string) {
	for _, m := range k.cfg.Node.Members() {
		if m.Role != wire.RoleNonvoter {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func (k *Keeper) applyLocked(r record) {
	if r.quota() != k.current.quota() {
		id, memory := r.smallest()
		k.cfg.Logger.Info("default storage quota", "MB", r.quota()>>20, "smallest_voter", consensus.ServerName(id), "its_memory_MB", memory>>20, "too_small", r.Floor > 0)
		k.cfg.Apply(r.quota())
	}
	k.current = r
}

// poll returns the memory of the members that respond. A voter that is new or has changed takes
// effect only after the slowest one, so the wait is limited.
func (k *Keeper) poll(ctx context.Context) map[string]int64 {
	ctx, cancel := context.WithTimeout(ctx, pollInterval)
	defer cancel()
	var mu sync.Mutex
	var queries sync.WaitGroup
	reports := k.ownReport()
	for _, m := range k.cfg.Node.Members() {
		if m.ID == k.cfg.Node.ID() {
			continue
		}
		queries.Go(func() {
			var memory int64
			err := loop.Recover(ctx, func() (err error) {
				memory, err = k.query(ctx, m)
				return err
			})
			if err != nil {
				k.cfg.Logger.Trace("a server does not report its memory, keeping its last report", "server", m.Name, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			reports[m.ID] = memory
		})
	}
	queries.Wait()
	return reports
}

// query returns the memory of a server.
func (k *Keeper) query(ctx context.Context, m wire.Member) (int64, error) {
	r, err := rpc.Call[report](ctx, k.cfg.Node.LinkTransport().RoundTrip, rpc.Request{URL: "http://" + m.Address + Path})
	if err != nil {
		return 0, err
	}
	if r.ID != m.ID {
		return 0, fmt.Errorf("%s responds at its address", r.ID)
	}
	return r.Memory, nil
}

// advance puts the reports into force, and returns the new record.
func (k *Keeper) advance(reports map[string]int64, view *fsm.View) record {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.applyLocked(k.current.next(k.voters(), reports, view.Size()))
	return k.current
}

// store applies the reports of a term, and replicates the record if it has changed.
func (k *Keeper) store(ctx context.Context, term uint64, reports map[string]int64) error {
	view := k.cfg.Store.View()
	next := k.advance(reports, view)
	old := view.Get(key)
	if stored, err := decode(old); err == nil && stored.equal(next) {
		return nil
	}
	data, err := json.Marshal(next)
	if err != nil {
		return err
	}
	pre, op := fsm.Precondition{Key: key, Absent: true}, fsm.Op{Verb: fsm.Create, Key: key, UID: string(uuid.NewUUID()), Data: data}
	if old != nil {
		pre, op.Verb, op.UID = fsm.Precondition{Key: key, UID: old.UID, Revision: old.Modified}, fsm.Update, old.UID
	}
	result, err := k.cfg.Node.Propose(ctx, fsm.Command{Term: term, Pre: []fsm.Precondition{pre}, Ops: []fsm.Op{op}})
	if err == nil && result.Code != fsm.OK {
		err = fmt.Errorf("%s %s", result.Code, result.Detail)
	}
	return err
}

// Diagnosis describes the state and its default quota, as this server would enforce it.
func (k *Keeper) Diagnosis() *wire.StorageDiagnosis {
	view := k.cfg.Store.View()
	r := k.recorded(view)
	d := &wire.StorageDiagnosis{StateBytes: view.Size(), QuotaBytes: r.quota(), VoterMemory: map[string]int64{}}
	for id, memory := range r.Memory {
		d.VoterMemory[consensus.ServerName(id)] = memory
	}
	return d
}

// Package recorder keeps the cluster's history in the replicated state, and reads it on every server.
//
//	leader.go      adds the monitor's reports to the record, and stores that seldom
//	draft.go       copies what is not stored yet to the other servers' memory, so that it outlives the leader
//	rollouts.go    finds rollouts in the store
//	notes.go       stores what sheepctl reports: drills and commands
//	changes.go     adds what the next five files find to the commands of the API and the controllers
//	namespaces.go  the deletion or the restore of a namespace
//	deletions.go   a user's deletion of another object
//	edits.go       a user's change of a Secret, a role or a role binding
//	grants.go      a grant, its renewal and its revocation
//	authors.go     the user of a rollout
//
// internal/record has the format, and makes the decisions.
package recorder

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cluster/health/recorder/internal/record"
	"github.com/shepherd-project/shepherd/cluster/internal/termlog"
	"github.com/shepherd-project/shepherd/fsm"
)

// recordResource holds the objects of the record. Earlier releases keep them without reading them.
const recordResource = "history.shepherd.internal"

var headKey = fsm.Key{Resource: recordResource, Name: record.HeadName}

// Node is this server's part in the cluster. consensus.Node is one.
type Node interface {
	loop.Leadership
	ID() string
	Name() string
	Now() time.Time
	Leader() (id, address string)
	Servers() []wire.Server
	Unheard() []wire.Server
	TermLog() *termlog.Log
	LinkTransport() http.RoundTripper
	ReadIndex(context.Context) error
	Propose(context.Context, fsm.Command) (fsm.Result, error)
	Forward(context.Context, *wire.Request) (*wire.Response, error)
}

// Config is what a Recorder needs.
type Config struct {
	Node  Node
	Store *fsm.Store
	// Reports has the leader's complete judgements.
	Reports    <-chan *findings.Report
	Logger     hclog.Logger
	Registerer prometheus.Registerer
}

// Recorder is one server's part in the history. It is safe for concurrent use.
type Recorder struct {
	cfg    Config
	runner *loop.Runner

	mu    sync.Mutex
	draft draft // the newest that this server knows
}

// New returns a recorder that does nothing until Run and Follow are called.
func New(cfg Config) (*Recorder, error) {
	runner, err := loop.NewRunner(cfg.Logger, cfg.Registerer)
	return &Recorder{cfg: cfg, runner: runner}, err
}

// ReadBytes estimates the memory for one report.
func (r *Recorder) ReadBytes() int64 {
	const perNote = 6 << 10
	view := r.cfg.Store.View()
	return record.ReportBytes(stored(view), r.newestDraft().Changes) + int64(perNote*view.Count(noteResource, ""))
}

// Read reports from this server's own copy, so it works without a quorum.
func (r *Recorder) Read(ctx context.Context, query history.Query) *history.Report {
	behind := r.catchUp(ctx)
	unstored := r.newestDraft() // before the view, which may then have all of it
	view := r.cfg.Store.View()
	now := r.cfg.Node.Now()
	events, err := readNotes(view)
	events = append(events, record.Leaderless(now, r.cfg.Node.TermLog().Terms(now))...)
	report := unstored.open(view).Report(now, query, events)
	if behind != nil {
		r.cfg.Logger.Debug("the history is read without the leader", "error", behind)
		report.Warnings = append(report.Warnings,
			"the latest events may be missing: this server reaches no leader")
	}
	if err != nil {
		report.Warnings = append(report.Warnings, record.Line(err.Error()))
	}
	return report
}

func (r *Recorder) catchUp(ctx context.Context) error {
	if err := r.copyDraft(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	return r.cfg.Node.ReadIndex(ctx)
}

func stored(view *fsm.View) record.Objects {
	objects := record.Objects{}
	for o := range view.List(recordResource, "") {
		objects[o.Key.Name] = o.Data
	}
	return objects
}

// headRevision identifies the stored record. It is 0 if there is none.
func headRevision(view *fsm.View) uint64 {
	if head := view.Get(headKey); head != nil {
		return head.Modified
	}
	return 0
}

func (r *Recorder) propose(ctx context.Context, cmd fsm.Command) error {
	result, err := r.cfg.Node.Propose(ctx, cmd)
	if err == nil && result.Code != fsm.OK {
		return fmt.Errorf("the command was refused: %s %s", result.Code, result.Detail)
	}
	return err
}

package recorder

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cluster/health/recorder/internal/record"
	"github.com/shepherd-project/shepherd/cluster/internal/termlog"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// copyPeriod is about what the loss of the leader costs of the history.
	copyPeriod = 5 * time.Second
	// askTimeout limits a request to another server.
	askTimeout  = 2 * time.Second
	maxResponse = 16 << 20
)

// draft is what a leader has recorded since its last write. It is immutable.
type draft struct {
	// Term and Round order the drafts.
	Term  uint64 `json:"term"`
	Round uint64 `json:"round"`
	// Base is the revision of the head to which Changes apply. Any later write has included or replaced them.
	Base    uint64         `json:"base"`
	Changes record.Objects `json:"changes"`
}

// unreplicated is what one server has only in its memory.
type unreplicated struct {
	Draft draft          `json:"draft"`
	Terms []termlog.Term `json:"terms,omitempty"`
}

// open returns the stored record, with the draft if that continues it.
func (d draft) open(view *fsm.View) *record.Record {
	if d.Base != headRevision(view) {
		return record.Load(stored(view), nil)
	}
	return record.Load(stored(view), d.Changes)
}

func (r *Recorder) newestDraft() draft {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.draft
}

// offer keeps the draft unless a newer one is known.
func (r *Recorder) offer(d draft) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if cmp.Or(cmp.Compare(d.Term, r.draft.Term), cmp.Compare(d.Round, r.draft.Round)) > 0 {
		r.draft = d
	}
}

// Follow copies the leader's drafts, on every server, until stopCh is closed.
func (r *Recorder) Follow(stopCh <-chan struct{}) {
	reconcile := func(ctx context.Context) (loop.Result, error) {
		now := r.cfg.Node.Now()
		terms := r.cfg.Node.TermLog().Terms(now)
		if now.Sub(terms[len(terms)-1].Began) < startDelay {
			return loop.Result{}, nil
		}
		if err := r.copyDraft(ctx); err != nil { // findings report a missing leader
			r.cfg.Logger.Trace("the leader's latest history is not copied", "error", err)
		}
		return loop.Result{}, nil
	}
	r.runner.Run(stopCh, loop.Loop{Name: "history copies", Reconcile: reconcile, Delay: copyPeriod, Period: copyPeriod})
}

// copyDraft asks the leader. Without one, it notes which servers are missing.
func (r *Recorder) copyDraft(ctx context.Context) error {
	switch id, address := r.cfg.Node.Leader(); id {
	case r.cfg.Node.ID():
		return nil
	case "":
		var names []string
		for _, server := range r.cfg.Node.Unheard() {
			names = append(names, server.Name)
		}
		r.cfg.Node.TermLog().Miss(names)
		return errors.New("there is no leader")
	default:
		_, err := r.ask(ctx, address, "")
		return err
	}
}

// askAll gets the newest draft that any server has, and returns the terms of those that respond.
func (r *Recorder) askAll(ctx context.Context) record.Witnesses {
	witnesses := record.Witnesses{r.cfg.Node.Name(): r.cfg.Node.TermLog().Terms(r.cfg.Node.Now())}
	var mu sync.Mutex
	var requests sync.WaitGroup
	for _, server := range r.cfg.Node.Servers() {
		if server.ID == r.cfg.Node.ID() {
			continue
		}
		requests.Add(1)
		loop.Go(ctx, func() {
			defer requests.Done()
			terms, err := r.ask(ctx, server.Address, "?terms=true")
			if err != nil {
				r.cfg.Logger.Debug("a server has sent no history", "server", server.Name, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			witnesses[server.Name] = terms
		})
	}
	requests.Wait()
	return witnesses
}

// ask offers another server's draft, and returns its terms if the query asks for them.
func (r *Recorder) ask(ctx context.Context, address, query string) ([]termlog.Term, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	req := rpc.Request{URL: "http://" + address + history.Path + query, Limit: maxResponse}
	theirs, err := rpc.Call[unreplicated](ctx, r.cfg.Node.LinkTransport().RoundTrip, req)
	if err != nil {
		return nil, err
	}
	r.offer(theirs.Draft)
	return theirs.Terms, nil
}

// ServeLink serves history.Path to the other servers.
func (r *Recorder) ServeLink(w http.ResponseWriter, req *http.Request) error {
	own := unreplicated{Draft: r.newestDraft()}
	if req.FormValue("terms") == "true" {
		own.Terms = r.cfg.Node.TermLog().Terms(r.cfg.Node.Now())
	}
	return rpc.Respond(w, http.StatusOK, own)
}

package drill

import (
	"context"
	"encoding/json"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	pollInterval   = 250 * time.Millisecond
	journalTimeout = 5 * time.Second
)

// journal is what the servers last said about themselves.
type journal struct {
	mu     sync.Mutex
	states map[string]wire.FaultState
	asked  map[string]time.Time
}

func (j *journal) state(server string) wire.FaultState {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.states[server]
}

// current reports whether the server's state was requested at that time or later.
func (j *journal) current(server string, since time.Time) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return !j.asked[server].Before(since)
}

func (j *journal) update(server string, state wire.FaultState, asked time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.states == nil {
		j.states, j.asked = map[string]wire.FaultState{}, map[string]time.Time{}
	}
	if !asked.Before(j.asked[server]) {
		j.states[server], j.asked[server] = state, asked
	}
}

// readJournal puts a server's events on the timeline. A server that does not respond adds nothing.
func (r *run) readJournal(ctx context.Context, from replica) {
	ctx, cancel := context.WithTimeout(ctx, journalTimeout)
	defer cancel()
	var state wire.FaultState
	sent := time.Now()
	err := from.getJSON(ctx, wire.PathFaults, &state)
	roundTrip := time.Since(sent)
	if err != nil {
		return
	}
	r.journal.update(from.name, state, sent)
	for _, e := range state.Events {
		r.recorder.mark(Event{Kind: e.Kind, Subject: from.name, Term: e.Term, Time: sent.Add(roundTrip/2 - e.Age), uncertainty: roundTrip / 2})
	}
}

func (r *run) readJournals(ctx context.Context) {
	var reads sync.WaitGroup
	for _, from := range r.replicas {
		reads.Go(func() { r.readJournal(ctx, from) })
	}
	reads.Wait()
}

func (s replica) getJSON(ctx context.Context, path string, into any) error {
	body, err := s.api.RESTClient().Get().AbsPath(path).MaxRetries(0).DoRaw(ctx)
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}

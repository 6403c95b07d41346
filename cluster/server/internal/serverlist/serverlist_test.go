package serverlist

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/fsm"
)

// fixture is a leader whose proposals go straight to its store.
type fixture struct {
	*Keeper
	t     *testing.T
	store *fsm.Store

	mu        sync.Mutex
	members   []wire.Server
	unheard   []wire.Server
	changed   chan struct{}
	index     uint64
	noQuorum  error
	connected []string // SERVER/NODE
}

func member(name string) wire.Server { return wire.Server{ID: name, Name: name, Address: name + ":1"} }

func newFixture(t *testing.T, members ...string) *fixture {
	f := &fixture{t: t, store: fsm.New(fsm.DefaultConfig()), changed: make(chan struct{})}
	f.setMembers(members...)
	f.Keeper = New(Config{
		Cluster: f, Store: f.store, VIP: "vip:1", Logger: hclog.NewNullLogger(),
		ReadIndex: func(context.Context) error { return f.noQuorum },
		Reaches: func(_ context.Context, s wire.Server, node string) bool {
			return slices.Contains(f.connected, s.Name+"/"+node)
		},
	})
	go f.Run(t.Context())
	return f
}

func (f *fixture) setMembers(names ...string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.members = nil
	for _, name := range names {
		f.members = append(f.members, member(name))
	}
	close(f.changed)
	f.changed = make(chan struct{})
}

func (f *fixture) Servers() []wire.Server {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.members
}

func (f *fixture) MembersChanged() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

func (f *fixture) Unheard() []wire.Server     { return f.unheard }
func (f *fixture) Serving() context.Context   { return context.Background() }
func (f *fixture) Leadership() (uint64, bool) { return 1, true }

func (f *fixture) Forward(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	return f.HandleForwarded(ctx, req), nil
}

func (f *fixture) Propose(_ context.Context, cmd fsm.Command) (fsm.Result, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	data := fsm.EncodeEntry([]fsm.Command{cmd})
	f.index++
	return f.store.Apply(&raft.Log{Index: f.index, Term: 1, Type: raft.LogCommand, Data: data}).([]fsm.Result)[0], nil
}

// changeNode creates or deletes a Node, as the API does.
func (f *fixture) changeNode(verb fsm.Verb, name string) {
	op := fsm.Op{Verb: verb, Key: fsm.Key{Resource: "nodes", Name: name}, UID: name}
	if verb == fsm.Create {
		op.Data = []byte("{}")
	}
	cmd, err := join.RevokeDeletedNodes(f.store.View(), fsm.Command{Term: 1, Ops: []fsm.Op{op}})
	if err != nil {
		f.t.Fatal(err)
	}
	if res, err := f.Propose(f.t.Context(), cmd); err != nil || res.Code != fsm.OK {
		f.t.Fatal(res, err)
	}
}

// watch returns a channel that gets the response at its end. It lets the record be written.
func (f *fixture) watch(node string, stored ...string) <-chan *httptest.ResponseRecorder {
	return f.get(node, url.Values{wire.ParamWatchServers: {"true"}, wire.ParamStoredServer: stored})
}

func (f *fixture) get(node string, query url.Values) <-chan *httptest.ResponseRecorder {
	ended := make(chan *httptest.ResponseRecorder, 1)
	go func() {
		w := httptest.NewRecorder()
		f.ServeAgent(w, httptest.NewRequest(http.MethodGet, wire.PathServers+"?"+query.Encode(), nil), node)
		ended <- w
	}()
	time.Sleep(time.Second)
	return ended
}

func TestWatchEndsWithAChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "a")
		ended := f.watch("w", "a:1")
		time.Sleep(time.Hour)
		if len(ended) > 0 {
			t.Fatal("the watch has ended without a change")
		}
		f.setMembers("a", "b")
		synctest.Wait()
		if len(ended) == 0 {
			t.Fatal("the watch outlasts a change")
		}
		if body := (<-ended).Body.String(); !strings.Contains(body, `"address":"a:1"`) || !strings.Contains(body, `"vip":"vip:1"`) {
			t.Errorf("the response is %s", body)
		}
	})
}

func TestWakeEndsOnlyTheOpenWatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "a")
		open := f.watch("w", "a:1")
		f.WakeAgents()
		time.Sleep(wakeEach)
		synctest.Wait()
		if len(open) == 0 {
			t.Error("the watch outlasts the wake")
		}
		if next := f.watch("w", "a:1"); len(next) > 0 {
			t.Error("the next watch has ended too")
		}
	})
}

func TestRefusedRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "a")
		for range maxWatches {
			f.watch("greedy")
		}
		if w := <-f.watch("greedy"); w.Code != http.StatusTooManyRequests {
			t.Errorf("one watch too many gets %d", w.Code)
		}
		synctest.Wait()
		f.noQuorum = errors.New("no quorum")
		if w := <-f.get("w", nil); w.Code != http.StatusServiceUnavailable || strings.Contains(w.Body.String(), "a:1") {
			t.Errorf("without a read index: %d %s", w.Code, w.Body)
		}
	})
}

func TestOnlyTheCurrentListIsRecorded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, "b", "a")
		for _, node := range []string{"current", "behind", "earlier", "deleted"} {
			f.changeNode(fsm.Create, node)
		}
		f.watch("current", "a:1", "b:1")
		f.watch("behind", "a:1")
		f.get("earlier", nil)
		f.watch("unregistered", "a:1", "b:1")
		f.watch("deleted", "a:1", "b:1")
		f.changeNode(fsm.Delete, "deleted")
		f.watch("deleted", "a:1", "b:1")
		both := []string{"a:1", "b:1"}
		for node, want := range map[string][]string{"current": both, "behind": nil, "earlier": both, "unregistered": both, "deleted": nil} {
			if got := Stored(f.store.View(), node); !slices.Equal(got, want) {
				t.Errorf("the record of %s is %v, want %v", node, got, want)
			}
		}
		written := f.store.Applied()
		f.watch("current", "a:1", "b:1")
		time.Sleep(2 * reportLife)
		if _, pending := f.due(); pending || f.store.Applied() != written {
			t.Errorf("reports are pending (%v), or were written again", pending)
		}
	})
}

func TestBeforeRemoval(t *testing.T) {
	for _, c := range []struct {
		name               string
		stored             []string // the members when the node last reported
		connected, unheard string
		leaving            string
		follows            bool // during the wait
		warns, refuses     bool
	}{
		{name: "it has stored one that stays", stored: []string{"new", "old"}},
		{name: "it follows meanwhile", stored: []string{"old"}, connected: "old", follows: true},
		{name: "it lags", stored: []string{"old"}, connected: "old", refuses: true},
		{name: "it cannot store the list", stored: []string{"old"}, connected: "new", refuses: true},
		{name: "it does not respond", stored: []string{"old"}, warns: true},
		{name: "it leaves too", stored: []string{"old"}, connected: "old", leaving: "w"},
		{name: "its other server is down", stored: []string{"old", "third"}, connected: "old", unheard: "third", refuses: true},
		{name: "no record, but a connection to one that stays", connected: "new"},
		{name: "no record, and no other connection", connected: "old", refuses: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, c.stored...)
				f.changeNode(fsm.Create, "w")
				f.watch("w", addressesOf(f.Servers())...)
				f.setMembers("old", "new", "third")
				f.connected, f.unheard = []string{c.connected + "/w"}, []wire.Server{member(c.unheard)}
				if c.follows {
					time.AfterFunc(3*time.Second, func() { f.watch("w", "new:1", "old:1", "third:1") })
				}
				warning, err := f.BeforeRemoval(t.Context(), member("old"), c.leaving)
				warns := strings.Contains(warning, ": w. ") && strings.Contains(warning, "`sheepctl cluster up`")
				refuses := err != nil && strings.Contains(err.Error(), ": w. ")
				if warns != c.warns || (warning != "") != c.warns || refuses != c.refuses || (err != nil) != c.refuses {
					t.Errorf("the warning is %q, and the error %v", warning, err)
				}
				time.Sleep(time.Second) // until the last watch has returned
			})
		})
	}
}

// Package serverlist makes the agents follow the cluster's members.
//
//	keeper.go   tells each agent the list, and each change of it at once (see wire.ParamWatchServers)
//	record.go   keeps in the replicated state which list each node has stored
//	removal.go  lets the removal of a server wait until the nodes know one that stays
package serverlist

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/task"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// recheckInterval is how often the members are compared without a kick. A snapshot changes them without one.
	recheckInterval = 2 * time.Second
	// maxWatches is the limit for one node. Its agent has one, but the server may not have seen the end of others.
	maxWatches = 8
	// sendTimeout limits the write of one list.
	sendTimeout = 10 * time.Second
	// WakeAgents spreads the ends of the watches over wakeEach for each of them, up to wakeLimit. That is about the
	// interval of heartbeats, so a large cluster gets no higher peak of requests than without it.
	wakeEach, wakeLimit = 10 * time.Millisecond, 8 * time.Second
)

// Cluster is this server's part in the cluster. consensus.Node is one.
type Cluster interface {
	Servers() []wire.Server
	Unheard() []wire.Server
	MembersChanged() <-chan struct{}
	Serving() context.Context
	Leadership() (term uint64, leading bool)
	Forward(context.Context, *wire.Request) (*wire.Response, error)
	Propose(context.Context, fsm.Command) (fsm.Result, error)
}

// Config is what a Keeper needs of its server. The functions must be safe for concurrent use.
type Config struct {
	Cluster Cluster
	Store   *fsm.Store
	// ReadIndex returns once this server has applied all that was committed.
	ReadIndex func(context.Context) error
	// VIP is the HOST:PORT that all servers share, or "".
	VIP string
	// Reaches reports whether a node's agent responds on its connection to a member.
	Reaches func(ctx context.Context, member wire.Server, node string) bool
	Logger  hclog.Logger
}

// Keeper is safe for concurrent use.
type Keeper struct {
	cfg     Config
	stopped chan struct{}
	noted   chan struct{} // wakes the recorder

	mu      sync.Mutex // guards what follows
	servers []wire.Server
	changed chan struct{}        // closed when the addresses of servers change
	woken   chan struct{}        // closed by WakeAgents
	watches map[string]int       // by node
	pending map[string]time.Time // since when each node has stored these addresses without a record of that
}

// New starts nothing.
func New(cfg Config) *Keeper {
	return &Keeper{
		cfg: cfg, stopped: make(chan struct{}), noted: make(chan struct{}, 1), changed: make(chan struct{}),
		woken: make(chan struct{}), watches: map[string]int{}, pending: map[string]time.Time{},
	}
}

// Run follows the members until ctx ends, and then ends all watches.
func (k *Keeper) Run(ctx context.Context) {
	var recorder sync.WaitGroup
	defer recorder.Wait()
	defer close(k.stopped)
	recorder.Go(func() { k.record(ctx) })
	for ctx.Err() == nil {
		changed := k.cfg.Cluster.MembersChanged()
		k.current()
		select {
		case <-changed:
		case <-task.NextTick(recheckInterval):
		case <-ctx.Done():
		}
	}
}

// current returns the members, and a channel that is closed when their addresses change.
func (k *Keeper) current() ([]wire.Server, <-chan struct{}) {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := addressesOf(k.servers)
	k.servers = k.cfg.Cluster.Servers()
	if !slices.Equal(before, addressesOf(k.servers)) {
		close(k.changed)
		k.changed = make(chan struct{})
		clear(k.pending)
	}
	return k.servers, k.changed
}

// addressesOf sorts them.
func addressesOf(servers []wire.Server) (addresses []string) {
	for _, s := range servers {
		addresses = append(addresses, s.Address)
	}
	slices.Sort(addresses)
	return addresses
}

// checkHistory fails unless this cluster continues the history that an agent knows, or an operator has confirmed that it
// takes the place of that history.
func checkHistory(view *fsm.View, knownEpoch string) error {
	if knownEpoch == "" {
		return nil
	}
	switch known, err := strconv.ParseUint(knownEpoch, 10, 64); {
	case err != nil:
		return fmt.Errorf("the header %s: %w", wire.HeaderKnownEpoch, err)
	case view.Epoch() < known:
		return errors.New("this server is from before a restore or recovery that the node has followed")
	case view.Epoch() > known && view.RestoreUnconfirmed():
		return errors.New("this server was restored or recovered, and the node's own servers may still run: " +
			"if they are gone, run `sheepctl cluster confirm-restore`")
	}
	return nil
}

// ServeAgent responds to a GET of wire.PathServers. The caller has verified that it is from the node.
//
// Invariant: an agent gets a list only after a read index. It replaces its own with it, so an old one could
// leave it without a live server.
func (k *Keeper) ServeAgent(w http.ResponseWriter, r *http.Request, node string) {
	if !k.beginWatch(node) {
		port.TooManyRequests(w, "this node has too many requests for the server list in flight")
		return
	}
	defer k.endWatch(node)
	woken := k.nextWake() // before the read index, during which the response's header may become outdated
	if err := k.cfg.ReadIndex(r.Context()); err != nil {
		k.send(w, http.StatusServiceUnavailable, wire.Error{Message: fmt.Sprintf("this server cannot confirm its server list: %v", err)})
		return
	}
	if err := checkHistory(k.cfg.Store.View(), r.Header.Get(wire.HeaderKnownEpoch)); err != nil {
		k.send(w, http.StatusServiceUnavailable, wire.Error{Message: err.Error()})
		return
	}
	serving := k.cfg.Cluster.Serving()
	servers, changed := k.current()
	list, query := wire.ServerList{Servers: servers, VIP: k.cfg.VIP}, r.URL.Query()
	if !query.Has(wire.ParamWatchServers) { // an outdated agent, which must still find the servers
		if k.send(w, http.StatusOK, list) {
			k.note(node, addressesOf(servers))
		}
		return
	}
	k.note(node, query[wire.ParamStoredServer])
	if !k.send(w, http.StatusOK, list) {
		return
	}
	select {
	case <-changed:
	case <-woken:
		backoff.Sleep(r.Context(), k.wakeDelay())
	case <-serving.Done(): // this server may miss the next change
	case <-k.stopped:
	case <-r.Context().Done():
	}
}

// WakeAgents ends the open watches. Their agents ask again, and so read the header of a new response.
func (k *Keeper) WakeAgents() {
	k.mu.Lock()
	defer k.mu.Unlock()
	close(k.woken)
	k.woken = make(chan struct{})
}

func (k *Keeper) nextWake() <-chan struct{} {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.woken
}

// wakeDelay is for a caller that has a watch.
func (k *Keeper) wakeDelay() time.Duration {
	k.mu.Lock()
	defer k.mu.Unlock()
	return rand.N(min(time.Duration(len(k.watches))*wakeEach, wakeLimit))
}

// send reports whether the value has left.
func (k *Keeper) send(w http.ResponseWriter, status int, value any) bool {
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(sendTimeout)) // without one, the connection's end ends the write
	defer control.SetWriteDeadline(time.Time{})
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	err := json.NewEncoder(w).Encode(value)
	if err == nil {
		err = control.Flush()
	}
	if err != nil {
		k.cfg.Logger.Debug("send the server list", "error", err)
	}
	return err == nil
}

func (k *Keeper) beginWatch(node string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.watches[node] == maxWatches {
		return false
	}
	k.watches[node]++
	return true
}

func (k *Keeper) endWatch(node string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.watches[node]--
	if k.watches[node] == 0 {
		delete(k.watches, node)
	}
}

package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"
	"uuid"

	"github.com/shepherd-project/shepherd/api/base/lasterror"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/server/internal/optional"
	"github.com/shepherd-project/shepherd/fsm"
)

// AddressHolder puts the shared address of all servers on this machine's interface,
// while this server is the one that has it.
type AddressHolder interface {
	// Set says whether this server should have the address. It may be taken away from
	// the machines with the addresses in others, and from no others.
	Set(mine bool, others []netip.Addr)
	Held() bool
	// Run works until ctx ends, and then removes the address. After an error it is called again.
	Run(ctx context.Context) error
}

const (
	// lookInterval is how often a server checks who should have the address.
	lookInterval = 100 * time.Millisecond
	// settled is how long a server leads before it may hand leadership over because it
	// has the address.
	settled = 5 * time.Second
	// holdRetry is the time between attempts to run a holder that fails.
	holdRetry = time.Second
	// pathHold asks a server whether it can have the address. pathLeave tells the
	// leader that the sender is going to stop. Both are requests on links.
	pathHold  = "/api-address/hold"
	pathLeave = "/api-address/leave"
)

// apiKey is the record of who has the address. It is in the replicated state, so the
// next leader knows it, too.
var apiKey = fsm.Key{Resource: fsm.ReservationResource, Name: "apiaddress/holder"}

type apiHolder struct {
	Version int    `json:"version"`
	ID      string `json:"id"`
}

// apiAddress keeps the shared address on a server that can serve clients. Any would do,
// but the leader gives it to a follower: if the leader dies then, no client loses its
// connection. If the server with the address becomes the leader, it hands leadership to
// another server. Moving the address instead would cut all clients off.
type apiAddress struct {
	*instance
	holder AddressHolder
	term   uint64    // in which this server has led last, as look has seen it
	led    time.Time // since when

	mu      sync.Mutex
	leaving map[string]time.Time // servers that have said that they will stop
	broken  error                // why the holder does not run
	// lacking is since when this server is to have the address, and does not. It is zero otherwise.
	lacking time.Time
}

func (srv *instance) startAPIAddress() error {
	if srv.cfg.Holder == nil {
		return nil
	}
	if pki.IsRehearsal(srv.home.CA.ClusterID()) {
		return errors.New("this cluster is a rehearsal, which takes no shared address: remove the setting api-address")
	}
	a := srv.address
	ctx, cancel := context.WithCancel(context.Background())
	srv.letGo = cancel
	srv.loops.Go(func() { a.hold(ctx) })
	a.watchDelivery()
	srv.loops.Go(func() {
		tick := time.NewTicker(lookInterval)
		defer tick.Stop()
		var logged lasterror.Text
		for ctx.Err() == nil {
			err := a.look(ctx, time.Now())
			if ctx.Err() == nil && logged.IsNew(err) {
				srv.logger.Warn("API VIP error", "error", err)
			}
			select {
			case <-tick.C:
			case <-ctx.Done():
			}
		}
	})
	return nil
}

// hold runs the holder until ctx ends. While that fails, the server serves at its own address,
// and asks the leader to give the shared one to another.
func (a *apiAddress) hold(ctx context.Context) {
	in := a.watchInput(optional.Config{
		Check: "api-address", Subject: "--api-address", Effect: "this server cannot own the API VIP",
		Remedy: "the server needs a writable --run-dir, CAP_NET_ADMIN and CAP_NET_RAW",
		Try: func(context.Context) (optional.State, error) {
			a.mu.Lock()
			defer a.mu.Unlock()
			return optional.State{Evidence: "it is a candidate for " + a.cfg.APIAddress}, a.broken
		},
	})
	for {
		running := time.AfterFunc(holdRetry, func() { a.setBroken(nil) })
		err := a.holder.Run(ctx)
		running.Stop()
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			a.logger.Warn("the API VIP may stay on this machine for some seconds", "error", err)
			return
		}
		a.setBroken(fmt.Errorf("acquire the API VIP: %w", err))
		in.Examine(ctx)
		if leader, _ := a.node.Leader(); leader == a.node.ID() {
			a.left(leader)
		} else if err := a.ask(ctx, leader, pathLeave); err != nil {
			a.logger.Debug("give up the API VIP", "error", err) // again at the next attempt
		}
		select {
		case <-time.After(holdRetry):
		case <-ctx.Done():
			return
		}
	}
}

func (a *apiAddress) setBroken(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.broken = err
}

// look takes or gives up the address, as the record says. If this server leads, and the
// server with the address cannot serve clients, it gives the address to one that can. If
// there is none, nothing moves.
func (a *apiAddress) look(ctx context.Context, now time.Time) error {
	term, leading := a.node.Leadership()
	ready := a.isReady() == nil // before the view: a server that has just become ready must see the current record
	view := a.store.View()
	record := view.Get(apiKey)
	var current apiHolder
	if record != nil {
		if err := json.Unmarshal(record.Data, &current); err != nil {
			return fmt.Errorf("read the API VIP owner: %w", err)
		}
	}
	var others []netip.Addr
	for _, s := range a.node.Servers() {
		if host, _, err := net.SplitHostPort(s.Address); err == nil && s.ID != a.node.ID() {
			if ip, err := netip.ParseAddr(host); err == nil { // a server that is known by a name is left out: its machine loses the address after a while
				others = append(others, ip)
			}
		}
	}
	// A server that is left behind may not even know that another one has the address now.
	mine := current.ID == a.node.ID() && ready
	a.holder.Set(mine, others)
	a.noteLacking(mine && !a.holder.Held(), now)
	if !leading {
		return nil
	}
	tenure := a.tenure(now, term)
	candidates := a.candidates(now)
	if !slices.Contains(candidates, current.ID) {
		return a.appoint(ctx, term, record, candidates)
	}
	if current.ID == a.node.ID() && len(candidates) > 1 && tenure > settled && !a.node.PartiallyPartitioned() {
		a.led = now.Add(time.Minute) // if it fails, do not try again soon
		a.logger.Info("transferring leadership: this server owns the API VIP")
		return a.node.Transfer(ctx, "")
	}
	return nil
}

// tenure is how long this server has led in the term. A term of others in between may be
// too short to be noticed.
func (a *apiAddress) tenure(now time.Time, term uint64) time.Duration {
	if a.term != term {
		a.term, a.led = term, now
	}
	return now.Sub(a.led)
}

// candidates are the servers that may have the address. The leader comes last.
func (a *apiAddress) candidates(now time.Time) []string {
	unable := map[string]bool{}
	for _, s := range slices.Concat(a.node.Unheard(), a.node.Unfit()) {
		unable[s.ID] = true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for id, since := range a.leaving {
		if now.Sub(since) > a.cfg.StopTimeout {
			delete(a.leaving, id)
		}
		unable[id] = true
	}
	return orderHolders(a.node.ID(), a.node.Members(), unable)
}

// orderHolders sorts the members: followers first, then the leader. It leaves out those
// that cannot serve clients or have no vote.
func orderHolders(leader string, members []wire.Member, unable map[string]bool) (ids []string) {
	leads := false
	for _, m := range members {
		switch {
		case unable[m.ID] || m.Role == wire.RoleNonvoter:
		case m.ID == leader:
			leads = true
		default:
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids)
	if leads {
		ids = append(ids, leader)
	}
	return ids
}

// appoint gives the address to the first candidate that can have it, and records that.
func (a *apiAddress) appoint(ctx context.Context, term uint64, record *fsm.Object, candidates []string) error {
	var errs []error
	for _, id := range candidates {
		if err := a.ask(ctx, id, pathHold); err != nil {
			errs = append(errs, fmt.Errorf("server %s: %w", consensus.ServerName(id), err))
			continue
		}
		data, err := json.Marshal(apiHolder{Version: 1, ID: id})
		if err != nil {
			return err
		}
		cmd := fsm.Command{Term: term, Pre: []fsm.Precondition{{Key: apiKey, Absent: true}},
			Ops: []fsm.Op{{Verb: fsm.Create, Key: apiKey, UID: uuid.New().String(), Data: data}}}
		if record != nil {
			cmd.Pre = []fsm.Precondition{{Key: apiKey, UID: record.UID, Revision: record.Modified}}
			cmd.Ops = []fsm.Op{{Verb: fsm.Update, Key: apiKey, UID: record.UID, Data: data}}
		}
		res, err := a.node.Propose(ctx, cmd)
		if err == nil && res.Code != fsm.OK {
			err = fmt.Errorf("%s %s", res.Code, res.Detail)
		}
		if err != nil {
			return fmt.Errorf("assign the API VIP to server %s: %w", consensus.ServerName(id), err)
		}
		a.logger.Info("the API VIP has a new owner", "server", consensus.ServerName(id))
		return nil
	}
	return errors.Join(errs...)
}

// ask sends a question to another server over its link.
func (a *apiAddress) ask(ctx context.Context, id, path string) error {
	if id == a.node.ID() {
		return nil
	}
	address := ""
	for _, s := range a.node.Servers() {
		if s.ID == id {
			address = s.Address
		}
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	req := rpc.Request{Method: http.MethodPost, URL: "http://" + address + path + "?from=" + a.node.ID()}
	err := rpc.CallInto(ctx, a.node.LinkTransport().RoundTrip, req, nil)
	if rpc.ResponseStatus(err) == http.StatusNotFound {
		return errors.New("it has no --api-address")
	}
	return err
}

// serve answers the requests of other servers.
func (a *apiAddress) serve() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST "+pathHold, func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("POST "+pathLeave, func(_ http.ResponseWriter, r *http.Request) { a.left(r.FormValue("from")) })
	return mux
}

func (a *apiAddress) left(id string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.leaving[id] = time.Now()
}

// leave waits until another server has the address, before this server stops answering.
func (a *apiAddress) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	tick := time.NewTicker(lookInterval / 4)
	defer tick.Stop()
	for told := ""; a.holder.Held() && len(a.node.Servers()) > 1; {
		leader, _ := a.node.Leader()
		if leader != told && leader != "" {
			if leader == a.node.ID() {
				a.left(leader)
				told = leader
			} else if err := a.ask(ctx, leader, pathLeave); err == nil {
				told = leader
			}
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			a.logger.Warn("no other server took over the API VIP before this one stopped")
			return
		}
	}
}

package apiclient

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
)

const (
	// minListWatch is the least duration of a watch. Its end frees the connection to a server that the agent has left.
	minListWatch = 5 * time.Minute
	// listRetry is the time until the list is fetched again if it was not stored.
	listRetry = time.Minute
	// strandedAfter is how long no server responds before the log says what to do, and strandedReminder how often it does.
	strandedAfter, strandedReminder = 10 * time.Second, time.Minute
)

// ServerWatch keeps a pool's server list up to date. wire.ParamWatchServers has the protocol. The lists have
// no version, because a restore would turn a version back.
type ServerWatch struct {
	Pool      *upstream.Pool
	Transport http.RoundTripper
	// Local returns the addresses at which a server of this machine would be. It may be nil.
	Local func() []string
	// Epoch returns the restore epoch that the agent has acted in, if it has acted at all. It may be nil.
	Epoch func() (epoch uint64, known bool)
	// CA gets the header of each response, because a server ends the watch to announce a stage. It may be nil.
	CA CAFollower
	// Nodes returns the number of nodes, over which the load after a change is spread.
	Nodes  func() int
	Logger hclog.Logger

	connected atomic.Bool // the latest request has reached a server of the cluster
	fetched   bool        // it has got a list
	silent    time.Time   // since when none was reached; zero if one was
	reminded  time.Time
}

// Run watches until ctx ends.
func (w *ServerWatch) Run(ctx context.Context) {
	retry := loop.Backoff{Base: 200 * time.Millisecond, Limit: 5 * time.Second}
	for ctx.Err() == nil {
		began := time.Now()
		changed, err := w.watch(ctx)
		if ctx.Err() != nil {
			return
		}
		w.noteSilence(began, err)
		lasted := w.fetched && time.Since(began) > retry.Limit
		if changed || lasted {
			retry.Reset()
		}
		switch {
		case changed: // the servers wait to hear that
		case err != nil:
			w.Logger.Log(retry.Level(), "cannot watch the server list", "error", err)
			loop.Sleep(ctx, retry.Next()+upstream.Spread(w.Nodes()))
		default:
			loop.Sleep(ctx, retry.Next()/4+upstream.Rewatch(w.Nodes()))
		}
	}
}

// watch fetches the list. It returns at once if it has stored another one than before, and otherwise when
// the list is to be fetched again.
func (w *ServerWatch) watch(ctx context.Context) (changed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, minListWatch+rand.N(minListWatch))
	defer cancel()
	stored := w.Pool.Stored()
	stream, err := w.request(ctx, stored)
	if err != nil {
		return false, err
	}
	defer stream.Close()
	body := io.LimitReader(stream, wire.MaxSmall)
	var list wire.ServerList
	if err := json.NewDecoder(body).Decode(&list); err != nil {
		return false, fmt.Errorf("%s: %w", wire.PathServers, err)
	}
	w.fetched = true
	var addrs []string
	for _, s := range list.Servers {
		addrs = append(addrs, s.Address)
	}
	if err := w.Pool.Learn(addrs, list.VIP); err != nil {
		w.Logger.Warn("the server list is in use, but a restart of the agent would forget it; free or repair the disk", "error", err)
		defer time.AfterFunc(listRetry, cancel).Stop()
	}
	if !slices.Equal(w.Pool.Stored(), stored) {
		return true, nil
	}
	if _, err := io.Copy(io.Discard, body); err != nil && ctx.Err() == nil {
		return false, fmt.Errorf("%s: %w", wire.PathServers, err)
	}
	return false, nil
}

// request returns the body of a response with the status 200.
func (w *ServerWatch) request(ctx context.Context, stored []string) (io.ReadCloser, error) {
	w.fetched = false
	w.connected.Store(false)
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { w.connected.Store(true) }})
	query := url.Values{wire.ParamWatchServers: {"true"}, wire.ParamStoredServer: stored}
	ctx = upstream.WithRetry(ctx) // or two silent servers of the list would end each search
	req := rpc.Request{URL: urlOf(wire.PathServers + "?" + query.Encode()), Header: http.Header{}}
	if w.Epoch != nil {
		if epoch, known := w.Epoch(); known {
			req.Header.Set(wire.HeaderKnownEpoch, strconv.FormatUint(epoch, 10))
		}
	}
	body, err := rpc.Open(upstream.WithSearch(ctx, w.local()), w.send, req)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", wire.PathServers, err)
	}
	return body, nil
}

func (w *ServerWatch) send(req *http.Request) (*http.Response, error) {
	resp, err := w.Transport.RoundTrip(req)
	if err == nil && w.CA != nil {
		w.CA.NoteResponse(resp.Header)
	}
	return resp, err
}

func (w *ServerWatch) local() []string {
	if w.Local == nil {
		return nil
	}
	return w.Local()
}

// noteSilence tells the operator when the agent knows no live server.
func (w *ServerWatch) noteSilence(began time.Time, err error) {
	if err == nil || w.connected.Load() {
		w.silent = time.Time{}
		return
	}
	if w.silent.IsZero() {
		w.silent = began
	}
	if time.Since(w.silent) < strandedAfter || time.Since(w.reminded) < strandedReminder {
		return
	}
	w.reminded = time.Now()
	w.Logger.Error("this node knows no live server, and keeps trying. If the servers were replaced or have other addresses, "+
		"run `sheepctl cluster up`, or set join to their addresses and restart the agent; the node keeps its identity and its pods",
		"tried", w.Pool.SearchOrder(w.local()))
}

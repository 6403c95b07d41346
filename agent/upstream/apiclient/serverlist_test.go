package apiclient

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/api/wire"
)

// listServer responds to requests for the server list. Without addresses it cannot be reached.
type listServer struct {
	mu        sync.Mutex
	addresses []string
	said      []string // the stored list of each request
	end       func()   // ends the open response
	ca        headerCounter
}

// headerCounter is a CAFollower that counts the responses.
type headerCounter struct {
	CAFollower
	atomic.Int32
}

func (c *headerCounter) NoteResponse(http.Header) { c.Add(1) }

func (s *listServer) RoundTrip(req *http.Request) (*http.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.said = append(s.said, strings.Join(req.URL.Query()[wire.ParamStoredServer], ","))
	if len(s.addresses) == 0 {
		return nil, upstream.ErrNoServer
	}
	var list wire.ServerList
	for _, address := range s.addresses {
		list.Servers = append(list.Servers, wire.Server{Address: address})
	}
	data, err := json.Marshal(list)
	resp := &http.Response{StatusCode: http.StatusOK, Header: http.Header{}, Body: io.NopCloser(bytes.NewReader(data))}
	rest, open := io.Pipe()
	s.end = func() { open.Close() }
	context.AfterFunc(req.Context(), s.end)
	resp.Body = io.NopCloser(io.MultiReader(resp.Body, rest))
	return resp, err
}

func (s *listServer) change(addresses ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addresses = addresses
	if s.end != nil {
		s.end()
	}
}

// after lets the time pass, and returns what the requests since the last call have said.
func (s *listServer) after(d time.Duration) (said []string) {
	time.Sleep(d)
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	said, s.said = s.said, nil
	return said
}

// watchList returns a function that ends the watch, and returns its log.
func watchList(t *testing.T, s *listServer) (stop func() string) {
	cfg := upstream.DefaultConfig()
	cfg.Seeds, cfg.TLS = []string{"join:1"}, func() (*tls.Config, error) { return nil, errors.New("unused") }
	pool, err := upstream.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	logger := hclog.New(&hclog.LoggerOptions{Output: &log})
	w := &ServerWatch{Pool: pool, Transport: s, CA: &s.ca, Nodes: func() int { return 3 }, Logger: logger}
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { w.Run(ctx) })
	return func() string {
		cancel()
		running.Wait()
		return log.String()
	}
}

func TestServerWatchSaysWhatItHasStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &listServer{addresses: []string{"a:1"}}
		defer watchList(t, s)()
		if said := s.after(time.Second); !slices.Equal(said, []string{"", "a:1"}) {
			t.Errorf("at the start it says %q", said)
		}
		s.change("b:1", "a:1")
		if said := s.after(200 * time.Millisecond); !slices.Equal(said, []string{"a:1", "a:1,b:1"}) {
			t.Errorf("after a change it says %q", said)
		}
		if said := s.after(time.Hour); len(said) > 12 {
			t.Errorf("%d requests in an idle hour, want at most 12", len(said))
		}
	})
}

func TestEndOfTheServerWatchLeadsToNewsOfTheCA(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &listServer{addresses: []string{"a:1"}}
		defer watchList(t, s)()
		s.after(time.Minute)
		before := s.ca.Load()
		s.change("a:1")
		s.after(100 * time.Millisecond)
		if noted := s.ca.Load() - before; noted != 1 {
			t.Errorf("the follower has got %d headers, want 1", noted)
		}
	})
}

func TestServerWatchNamesTheRemedyOnceAMinute(t *testing.T) {
	for outage, want := range map[time.Duration]int{5 * time.Second: 0, 2 * time.Minute: 2} {
		synctest.Test(t, func(t *testing.T) {
			s := &listServer{}
			stop := watchList(t, s)
			s.after(outage)
			s.change("a:1")
			s.after(time.Hour)
			if log := stop(); strings.Count(log, "`sheepctl cluster up`") != want {
				t.Errorf("after an outage of %v, want the remedy %d times in:\n%s", outage, want, log)
			}
		})
	}
}

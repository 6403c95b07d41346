package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// peer is three members of etcd that lose their leader as the servers do. They speak
// plain HTTP: no fault of TLS is theirs.
type peer struct {
	members []*daemons.Daemon
	urls    []string

	mu   sync.Mutex
	acks []time.Time
}

const peerWriters = 4

func startPeer(ctx context.Context, program, dir string) (*peer, error) {
	members, urls, err := harness.StartEtcd(program, dir, "http")
	if err != nil {
		return nil, err
	}
	p := &peer{members: members, urls: urls}
	_, err = p.whole(ctx)
	return p, err
}

func (p *peer) stop() error { return daemons.KillAll(p.members) }

// whole waits until every member answers and names the same leader, and returns its
// place in the list.
func (p *peer) whole(ctx context.Context) (leader int, err error) {
	err = daemons.Poll(ctx, func() error {
		var ids, leaders []string
		for _, url := range p.urls {
			var status struct {
				Header struct {
					Member string `json:"member_id"`
				}
				Leader string
			}
			if err := p.ask(ctx, time.Second, url+"/v3/maintenance/status", map[string]string{}, &status); err != nil {
				return err
			}
			ids, leaders = append(ids, status.Header.Member), append(leaders, status.Leader)
		}
		leader = slices.Index(ids, leaders[0])
		if leader < 0 || len(slices.Compact(leaders)) > 1 {
			return fmt.Errorf("the members of etcd name the leaders %v", leaders)
		}
		return nil
	})
	return leader, err
}

func (p *peer) ask(ctx context.Context, within time.Duration, url string, in, out any) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %s", url, resp.Status, text)
	}
	if err != nil || out == nil {
		return err
	}
	return json.Unmarshal(text, out)
}

// write goes from member to member and gives none of them long, as a client does that
// wants to find the next leader soon.
func (p *peer) write(ctx context.Context, writer int, pace time.Duration) {
	for n := writer; ctx.Err() == nil; n++ {
		within := 100*time.Millisecond + rand.N(150*time.Millisecond)
		key := fmt.Appendf(nil, "failover-%d-%d", writer, n)
		if err := p.ask(ctx, within, p.urls[n%len(p.urls)]+"/v3/kv/put", map[string][]byte{"key": key, "value": key}, nil); err != nil {
			harness.Sleep(ctx, 5*time.Millisecond)
			continue
		}
		p.mu.Lock()
		p.acks = append(p.acks, time.Now())
		p.mu.Unlock()
		harness.Sleep(ctx, pace)
	}
}

// lose kills the leader under writes and returns the longest time without an
// acknowledgement after that.
func (p *peer) lose(ctx context.Context, pace, after time.Duration) (time.Duration, error) {
	leader, err := p.whole(ctx)
	if err != nil {
		return 0, err
	}
	p.acks = nil
	writing, stop := context.WithCancel(ctx)
	var writers sync.WaitGroup
	for w := range peerWriters {
		writers.Go(func() { p.write(writing, w, pace) })
	}
	harness.Sleep(ctx, before)
	fault := time.Now()
	err = p.members[leader].Kill()
	harness.Sleep(ctx, after)
	stop()
	writers.Wait()
	if err := errors.Join(err, ctx.Err(), p.members[leader].Start()); err != nil {
		return 0, err
	}
	last, longest := fault, time.Duration(0)
	for _, at := range append(p.acks, fault.Add(after)) {
		if at.After(fault) {
			longest, last = max(longest, at.Sub(last)), at
		}
	}
	return longest, nil
}

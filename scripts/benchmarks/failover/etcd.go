package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// peer is three members of etcd that lose their leader as the servers do. They speak
// plain HTTP: no fault of TLS is theirs.
type peer struct {
	members []*daemons.Daemon
	client  harness.EtcdClient

	mu   sync.Mutex
	acks []time.Time
}

const peerWriters = 4

func startPeer(ctx context.Context, program, dir string) (*peer, error) {
	members, urls, err := harness.StartEtcd(program, dir, "http")
	if err != nil {
		return nil, err
	}
	p := &peer{members: members, client: harness.EtcdClient{HTTP: http.DefaultClient, URLs: urls}}
	_, _, err = p.client.AwaitLeader(ctx)
	return p, err
}

func (p *peer) stop() error { return daemons.KillAll(p.members) }

// write goes from member to member and gives none of them long, as a client does that
// wants to find the next leader soon.
func (p *peer) write(ctx context.Context, writer int, pace time.Duration) {
	for n := writer; ctx.Err() == nil; n++ {
		attempt, cancel := context.WithTimeout(ctx, 100*time.Millisecond+rand.N(150*time.Millisecond))
		key := fmt.Sprintf("failover-%d-%d", writer, n)
		err := p.client.Put(attempt, n%len(p.members), key, []byte(key))
		cancel()
		if err != nil {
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
	leader, _, err := p.client.AwaitLeader(ctx)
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

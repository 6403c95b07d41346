package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/fsm"
)

var (
	killCount = flag.Int("kills.count", 15, "how many servers are killed")
	killSeed  = flag.Int64("kills.seed", 1, "what decides which and when")
)

// TestRandomKills kills servers under a steady load of writes, one, two or all
// three at a time, and now and then one that is still starting. After each round
// all have the same state at the same entry of the log, and every write that was
// acknowledged is there exactly once.
//
//gate:ci the product's promise
//gate:proves equal-replicas
func TestRandomKills(t *testing.T) {
	// Servers that start again meet snapshots, and now and then one that is sent.
	often := []string{"--snapshot-threshold", "128", "--trailing-logs", "64", "--snapshot-interval", "500ms"}
	servers := threeServers(t, often...)
	load := startCreators(t, 20*time.Millisecond, servers...)
	d := &disturber{t: t, rng: rand.New(rand.NewSource(*killSeed)), servers: servers}
	rounds, killed := map[int]int{}, 0
	for killed < *killCount {
		var ended []*process
		d.pause(50, 300)
		victims := d.pick([]int{1, 1, 1, 1, 2, 2, 3}[d.rng.Intn(7)])
		for _, s := range victims {
			d.must(s.Signal(syscall.SIGKILL))
		}
		for _, s := range victims {
			<-s.Done()
			ended = append(ended, s.process)
		}
		for _, s := range victims {
			d.pause(0, 150)
			s.run(t, often...)
			if d.rng.Intn(4) == 0 {
				d.pause(0, 100)
				s.kill()
				ended = append(ended, s.process)
				s.run(t, often...)
			}
		}
		rounds[len(victims)]++
		killed += len(ended)
		for _, s := range servers {
			s.awaitReady()
		}
		load.settle()
		if t.Failed() {
			t.Fatalf("after %d kills; again: go test ./cmd/shepherd -run 'TestRandomKills$' -kills.seed %d -kills.count %d", killed, *killSeed, *killCount)
		}
		for _, p := range ended {
			d.must(p.out.forget()) // what a later failure would not be explained by
		}
	}
	t.Logf("%d kills in rounds of %v servers; %d writes acknowledged, each there exactly once", killed, rounds, load.acked)
}

// pick draws n servers, in no order.
func (d *disturber) pick(n int) (victims []*testServer) {
	for _, i := range d.rng.Perm(len(d.servers))[:n] {
		victims = append(victims, d.servers[i])
	}
	return victims
}

// threeServers starts a cluster, each server on an address of its own: what
// others connect from never takes its port while it is down.
func threeServers(t *testing.T, args ...string) (servers []*testServer) {
	t.Helper()
	for i, name := range []string{"a", "b", "c"} {
		s := newServer(t, name)
		_, port, err := net.SplitHostPort(s.address)
		if err != nil {
			t.Fatal(err)
		}
		s.address = fmt.Sprintf("127.0.77.%d:%s", i+1, port)
		servers = append(servers, s)
		first := []string{"--bootstrap"}
		if i > 0 {
			first = []string{"--join", servers[0].address, "--token-file", servers[0].token(pki.RoleServer)}
		}
		s.run(t, append(first, args...)...)
		s.awaitReady()
	}
	servers[0].awaitVoters(len(servers))
	return servers
}

// sameState waits until the servers, which nobody writes to, have applied the same
// entry, and compares their states after it.
func sameState(t *testing.T, servers ...*testServer) {
	t.Helper()
	eventually(t, 20*time.Second, "the servers have not applied the same entries", func() error {
		var index uint64
		for i, s := range servers {
			applied := uint64(s.metric("shepherd_applied_index"))
			if i == 0 {
				index = applied
			}
			if applied != index {
				return fmt.Errorf("%s has applied entry %d, %s %d", s.name, applied, servers[0].name, index)
			}
		}
		var first *wire.DigestReply
		for _, s := range servers {
			d, err := s.digest(index)
			if err != nil {
				return err
			}
			if first == nil {
				first = d
			}
			if d.Epoch != first.Epoch || !bytes.Equal(d.Sum, first.Sum) {
				t.Fatalf("the states after entry %d differ: %+v and %+v", index, first, d)
			}
		}
		return nil
	})
}

// digest asks for that of the server's state after one entry of the log, as
// servers ask each other, with its own certificate.
func (s *testServer) digest(index uint64) (*wire.DigestReply, error) {
	ca, err := pki.LoadCA(filepath.Join(s.dir, "pki"))
	if err != nil {
		return nil, err
	}
	source, err := pki.OpenSource(filepath.Join(s.dir, "pki"), "server")
	if err != nil {
		return nil, err
	}
	dialer := &port.Dialer{Source: source, Verifier: pki.NewVerifier(ca, time.Now)}
	client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, address string) (net.Conn, error) { return dialer.Link(ctx, address) },
	}}
	res, err := client.Post("http://"+s.address+wire.LinkDigest, "application/octet-stream", bytes.NewReader(wire.EncodeDigestQuery(&wire.DigestQuery{Index: index})))
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	if err != nil {
		return nil, err
	}
	d, err := wire.DecodeDigestReply(body)
	if err != nil || res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("digest of %s: %s: %w", s.name, res.Status, err)
	}
	if d.Version != fsm.DigestVersion || len(d.Sum) == 0 {
		return nil, fmt.Errorf("%s has no digest of its state after entry %d", s.name, index)
	}
	return d, nil
}

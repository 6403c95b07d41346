package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/agent/simnode"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestManyNodesLearnOfANewServer adds a fourth server while 200 nodes run the agent's loops for the server list
// and the streams. All must connect to it, and the term must stay.
func TestManyNodesLearnOfANewServer(t *testing.T) {
	testenv.Long(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	if out, err := exec.CommandContext(t.Context(), "../../programs", dir, "shepherd").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	program := filepath.Join(dir, "shepherd")
	b := &bench{}
	b.agents, b.every, b.watch = 200, 10*time.Second, true
	defer func() { must(b.cluster.Stop()) }()
	must(b.cluster.Start(t.Context(), program, dir, 3))
	f, err := newFleet(b)
	must(err)
	ctx, stop := context.WithCancel(t.Context())
	defer f.wait()
	defer stop()
	f.start(ctx)
	for _, a := range f.agents {
		f.wg.Go(func() { simnode.WatchServers(ctx, a.Pool, a.API, func() int { return b.agents }) })
		f.wg.Go(func() { simnode.ServeStreams(ctx, a.Pool, http.NotFoundHandler()) })
	}
	testenv.Eventually(t, "all nodes", func() error {
		if heard := f.heard(); heard < b.agents {
			return fmt.Errorf("%d are heard", heard)
		}
		return allConnected(ctx, b.cluster.Servers[0])
	})
	_, term, err := b.cluster.AwaitHealthy(ctx)
	must(err)

	address, err := daemons.FreeAddress()
	must(err)
	added := &harness.Server{Server: daemons.NewServer(program, dir, "d", address)}
	must(b.cluster.Add(ctx, added))
	ready := time.Now()
	testenv.Eventually(t, "the new list on all nodes", func() error {
		for _, a := range f.agents {
			if !slices.Contains(a.Pool.Stored(), address) {
				return fmt.Errorf("%s lacks the new server", a.Name)
			}
		}
		return nil
	})
	t.Logf("all nodes have stored the new server %v after its readiness", time.Since(ready).Round(time.Millisecond))
	testenv.Eventually(t, "all nodes at the new server", func() error { return allConnected(ctx, added) })
	_, after, err := b.cluster.AwaitHealthy(ctx)
	must(err)
	if after != term {
		t.Errorf("the term has risen from %d to %d", term, after)
	}
}

// allConnected fails until each node has had its own connection to the server for some seconds.
func allConnected(ctx context.Context, s *harness.Server) error {
	body, err := s.Client.CoreV1().RESTClient().Get().AbsPath(wire.PathDiagnosis).DoRaw(ctx)
	if err != nil {
		return err
	}
	var d wire.ServerDiagnosis
	if err := json.Unmarshal(body, &d); err != nil {
		return err
	}
	if links := d.Reports.Agents; len(links.Missing)+len(links.Unsettled) > 0 {
		return fmt.Errorf("%d nodes are missing, and %d not settled", len(links.Missing), len(links.Unsettled))
	}
	return nil
}

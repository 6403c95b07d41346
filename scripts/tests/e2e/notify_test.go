package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire/operation"
)

const targetSecret = "s3cr3t-of-a-target"

// inbox is a JSON webhook, a heartbeat service and a webhook that can hang, on the desk.
type inbox struct {
	url string

	mu         sync.Mutex
	problems   []string // "STATUS KEY", without warnings and their ends
	messages   string   // of warnings too
	heartbeats int
	hanging    bool
}

func newInbox(t *testing.T, c *testCluster) *inbox {
	listener, err := c.desk.Listen("tcp4", c.desk.IP+":0")
	if err != nil {
		t.Fatal(err)
	}
	box, mux, warnings := &inbox{url: "http://" + listener.Addr().String()}, http.NewServeMux(), map[string]bool{}
	mux.HandleFunc("POST /json/"+targetSecret, func(_ http.ResponseWriter, r *http.Request) {
		var m struct {
			Server   string
			Problems []struct{ Key, Status, Message, Effect, Remedy string }
		}
		if err := json.NewDecoder(r.Body).Decode(&m); err != nil {
			t.Error(err)
		}
		t.Logf("%s: %+v", time.Now().Format(time.TimeOnly), m)
		box.mu.Lock()
		defer box.mu.Unlock()
		for _, p := range m.Problems {
			if p.Status == "failed" && (p.Effect == "" || p.Remedy == "") {
				t.Errorf("no effect or no remedy: %+v", p)
			}
			box.messages += p.Message + "\n"
			warnings[p.Key] = p.Status == "warning" || p.Status == "resolved" && warnings[p.Key]
			if p.Status != "test" && !warnings[p.Key] {
				box.problems = append(box.problems, p.Status+" "+p.Key)
			}
		}
	})
	mux.HandleFunc("GET /beat/"+targetSecret, func(http.ResponseWriter, *http.Request) {
		box.mu.Lock()
		defer box.mu.Unlock()
		box.heartbeats++
	})
	mux.HandleFunc("POST /chat/"+targetSecret, func(http.ResponseWriter, *http.Request) {
		box.mu.Lock()
		hanging := box.hanging
		box.mu.Unlock()
		if hanging {
			<-t.Context().Done()
		}
	})
	server := &http.Server{Handler: mux}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })
	return box
}

func (b *inbox) read() (problems []string, heartbeats int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.problems), b.heartbeats
}

// TestNotifications runs with the default timing, and so waits for about three minutes.
//
//gate:release outages
func TestNotifications(t *testing.T) {
	c := newCluster(t, 2, usualConfig)
	p, box := c.sheepctl(t), newInbox(t, c)
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	run := func(p *clientProgram, stdin, args string, wantCode int, want string) {
		t.Helper()
		out, code := p.try(t, stdin, strings.Fields(args)...)
		if code != wantCode || !strings.Contains(out, want) || strings.Contains(out, targetSecret) {
			t.Fatalf("%s: exit code %d; want %d, %q and no secret in:\n%s", args, code, wantCode, want, out)
		}
	}
	var expected []string
	await := func(problem string) {
		t.Helper()
		start := time.Now()
		expected = append(expected, problem)
		c.await(t, time.Minute, problem, func(context.Context) error {
			got, _ := box.read()
			if !slices.Contains(got, problem) {
				return fmt.Errorf("the webhook has %q", got)
			}
			return nil
		})
		t.Logf("%q after %v", problem, time.Since(start).Round(time.Second))
	}
	awaitHeartbeat := func(after int) {
		t.Helper()
		c.await(t, 30*time.Second, "a heartbeat", func(context.Context) error {
			if _, n := box.read(); n <= after {
				return fmt.Errorf("there were %d", n)
			}
			return nil
		})
	}

	driller := c.drillUser(t, "driller", "edit", "shepherd:drill")
	run(driller, "", "notify add "+box.url+"/json/"+targetSecret, 1, "it needs the role cluster-admin")
	run(p, "", "notify add "+box.url+"/typo/"+targetSecret, 1, "status 404")
	run(p, "", "notify list", 0, "tells nobody")
	run(p, box.url+"/json/"+targetSecret+"\r\n", "notify add -", 0, "added json target json")
	run(p, "", "notify add --type slack --name chat "+box.url+"/chat/"+targetSecret, 0, "added slack target chat")
	run(p, "", "notify add --type heartbeat "+box.url+"/beat/"+targetSecret, 0, "added heartbeat target")
	run(p, "", "notify remove "+box.url+"/chat/"+targetSecret, 1, "the targets are json, chat, heartbeat")
	run(p, "", "notify test", 0, "chat: "+strings.TrimPrefix(box.url, "http://")+" accepted the test")
	run(p, "", "notify silence 31d", 1, "at most 30d")
	run(p, "", "notify silence 2h", 0, "silenced until")
	run(p, "", "notify list -o json", 0, "silencedUntil")
	run(p, "", "notify silence 0", 0, "not silenced")
	awaitHeartbeat(2) // two were tests
	box.mu.Lock()
	box.hanging = true
	box.mu.Unlock()

	p.apply(t, manifest("web", 2))
	p.run(t, "rollout", "restart", "deployment/web")
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	p.run(t, "delete", "deployment/web", "--cascade=foreground")

	// A machine is lost, and comes back under another leader.
	must(c.workers[1].Unplug())
	await("failed node:node/w2")
	c.await(t, 30*time.Second, "the finding of the hanging target", func(context.Context) error {
		out, code := p.try(t, "", "doctor", "-o", "json")
		if strings.Contains(out, targetSecret) {
			t.Errorf("doctor shows a secret: %s", out)
		}
		return hasFindings(out, code, "warning notify target/chat")
	})
	run(p, "", "notify list", 0, "failing: ")
	run(p, "", "notify remove chat", 0, "removed target chat")
	// The old leader stays away under the Lease of a reboot, for longer than a message would wait.
	leases := c.client.CoordinationV1().Leases(operation.Namespace)
	_, err := leases.Create(t.Context(), &coordinationv1.Lease{
		ObjectMeta: metav1.ObjectMeta{Name: operation.LeaseName},
		Spec:       coordinationv1.LeaseSpec{RenewTime: new(metav1.NowMicro()), LeaseDurationSeconds: new(int32(600))},
	}, metav1.CreateOptions{})
	must(err, c.leader(t).Daemon.Kill(), c.workers[1].Plug())
	await("resolved node:node/w2")
	must(leases.Delete(t.Context(), operation.LeaseName, metav1.DeleteOptions{}))

	// All servers die, and only one returns.
	for _, s := range c.servers {
		must(s.Daemon.Kill())
	}
	must(c.servers[0].Daemon.Start())
	_, heartbeats := box.read()
	await("failed quorum:server/s1")
	if _, n := box.read(); n > heartbeats+1 { // one may have been in flight
		t.Errorf("%d heartbeats without a quorum", n-heartbeats)
	}
	_, heartbeats = box.read()
	c.restore(t)
	awaitHeartbeat(heartbeats)

	// The fault outlasts every wait before a message, and its author is no administrator.
	wantDrill(t, driller, "--fault worker --node w1 --probe-kubeconfig=false", 0, `w1 NotReady`)
	await("resolved quorum:server/s1")
	if got, _ := box.read(); !slices.Equal(got, expected) {
		t.Errorf("the webhook got %q, want %q", got, expected)
	}
	wantDrill(t, p, "--max-gap 1ns --probe-kubeconfig=false", 1, `drill failed`)
	c.await(t, 20*time.Second, "the message of the failed drill", func(context.Context) error {
		got, _ := box.read()
		if !strings.HasPrefix(got[len(got)-1], "failed drill:") {
			return fmt.Errorf("the webhook has %q", got)
		}
		return nil
	})

	for _, s := range c.servers {
		must(s.Daemon.Kill(), filepath.WalkDir(s.Dir, func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return err
			}
			data, err := os.ReadFile(path)
			if bytes.Contains(data, []byte(targetSecret)) {
				t.Errorf("%s holds a target's secret", path)
			}
			return err
		}))
		if strings.Contains(s.Daemon.Output(), targetSecret) {
			t.Errorf("the log of %s holds a target's secret", s.Name)
		}
	}
}

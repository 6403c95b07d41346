package api

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/fsm"
)

func TestClientsBelongToFlows(t *testing.T) {
	for _, tt := range []struct {
		payer    string
		underWay int64
		want     flow
	}{
		{"system:node:w1", 0, flowNodes},
		{"system:serviceaccounts:default", 0, flowControllers},
		{"system:kube-scheduler", 0, flowControllers},
		{"ann", bulkFrom - 1, flowPeople},
		{"ann", bulkFrom, flowBulk},
		{"system:node:w1", bulkFrom, flowBulk},
	} {
		if got := clientOf(tt.payer, tt.underWay); got != (client{tt.payer, tt.want}) {
			t.Errorf("%s with %d others: %v", tt.payer, tt.underWay, got)
		}
	}
}

// TestTurnsGoRound: flows come by their weight, and the clients of each flow in turn.
func TestTurnsGoRound(t *testing.T) { synctest.Test(t, testTurnsGoRound) }

func testTurnsGoRound(t *testing.T) {
	metrics := newFlowMetrics()
	turns := newTurns(1, &metrics)
	end, err := turns.begin(t.Context(), client{"a", flowPeople})
	if err != nil {
		t.Fatal(err)
	}
	order := make(chan string, 100)
	waiting := 0
	wait := func(name string, f flow, times int) {
		for range times {
			go func() {
				end, err := turns.begin(t.Context(), client{name, f})
				if err == nil {
					order <- name
					end()
				}
			}()
			waiting++
			synctest.Wait() // it is queued
		}
	}
	wait("B", flowBulk, 4)
	wait("a", flowPeople, 3)
	wait("b", flowPeople, 1)
	wait("c", flowControllers, 3)
	wait("n", flowNodes, 8)
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := turns.begin(gone, client{"d", flowPeople}); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	end()
	got := ""
	for range waiting {
		got += <-order
	}
	if want := "ncaBnncnncbnnnaBaBB"; got != want {
		t.Errorf("turns went to %s, want %s", got, want)
	}
}

// TestGreedyClientDelaysNobody has one client make many writes and ask for many long lists,
// and then a node and another user come. Each write is let through only when all wait.
func TestGreedyClientDelaysNobody(t *testing.T) {
	const many = 2 * bulkFrom
	f := newFixture(t, func(c *Config) { c.Write.MaxAtOnce = 1 })
	f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}})
	gate, order := make(chan struct{}), make(chan string, many+2)
	f.consensus.setHooks(func(cmd fsm.Command) error {
		<-gate
		order <- cmd.Ops[0].Key.Name
		return nil
	}, nil)
	var lists []func() // which are being made, and take long
	for range f.server.reads.idle() {
		end, err := f.server.reads.begin(t.Context(), client{"admin", flowBulk})
		if err != nil {
			t.Fatal(err)
		}
		lists = append(lists, end)
	}
	codes := make(chan int, 2*many+2)
	send := func(token, method, path, contentType, body string) {
		go func() { codes <- f.as(token, method, path, contentType, body).code }()
	}
	writes := f.server.forwards
	for i := range many {
		send("admin", "GET", configMaps, "", "")
		send("admin", "POST", configMaps, typeJSON, fmt.Sprintf(`{"metadata":{"name":"greedy-%d"}}`, i))
	}
	until(t, "the writes wait", func() bool { return writes.waitingFor("admin") == many-1 })
	send("user:ann/system:masters", "POST", configMaps, typeJSON, `{"metadata":{"name":"ann"}}`)
	send("node:w1", "PATCH", "/api/v1/nodes/w1/status", mergePatch, `{"status":{"addresses":[{"type":"InternalIP","address":"192.0.2.1"}]}}`)
	until(t, "all wait", func() bool { return writes.waitingFor("ann") == 1 && writes.waitingFor("system:node:w1") == 1 })
	close(gate)
	first := ""
	for range 6 {
		first += " " + <-order
	}
	if !strings.Contains(first, " ann") || !strings.Contains(first, " w1") {
		t.Errorf("the first writes are%s", first)
	}
	for _, end := range lists {
		end()
	}
	for range 2*many + 2 {
		if code := <-codes; code != 201 && code != 200 {
			t.Errorf("got %d", code)
		}
	}
}

// TestClientWithTooManyRequestsIsRefused: it is told when to come back, and others have room.
func TestClientWithTooManyRequestsIsRefused(t *testing.T) {
	f := newFixture(t, func(c *Config) { c.MaxRequests = 8 })
	for f.server.requests.take("admin", 1) {
	}
	if r := f.want(f.do("GET", configMaps, "", ""), 429, "admin has too many requests"); r.header.Get("Retry-After") != "1" {
		t.Errorf("header %v", r.header)
	}
	f.want(f.as("user:ann/system:masters", "GET", configMaps, "", ""), 200, "")
	f.want(f.as("user:ann/system:masters", "GET", "/metrics", "", ""), 200, `shepherd_api_flow_requests_refused_total{flow="people"} 1`)
}

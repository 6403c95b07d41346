package apiserver

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fairqueue"
	"github.com/shepherd-project/shepherd/fsm"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestGreedyClientDelaysNobody has one client make many writes and ask for many long lists,
// and then a node and another user come. Each write is let through only when all wait.
func TestGreedyClientDelaysNobody(t *testing.T) {
	t.Parallel()
	const many = 2 * fairqueue.BulkThreshold
	f := newFixture(t, func(c *Config) { c.Write.MaxAtOnce = 1 })
	f.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}})
	gate, order := make(chan struct{}), make(chan string, many+2)
	f.consensus.setHooks(func(cmd fsm.Command) error {
		<-gate
		order <- cmd.Ops[0].Key.Name
		return nil
	}, nil)
	var lists []func() // which are being made, and take long
	for range f.server.readQueue.Idle() {
		end, err := f.server.readQueue.Acquire(t.Context(), fairqueue.Client{Payer: "admin", Flow: fairqueue.FlowBulk})
		if err != nil {
			t.Fatal(err)
		}
		lists = append(lists, end)
	}
	codes := make(chan int, 2*many+2)
	send := func(token, method, path, contentType, body string) {
		go func() { codes <- f.as(token, method, path, contentType, body).code }()
	}
	writes := f.server.forwarder.queue
	for i := range many {
		send("admin", "GET", configMaps, "", "")
		send("admin", "POST", configMaps, codec.TypeJSON, fmt.Sprintf(`{"metadata":{"name":"greedy-%d"}}`, i))
	}
	testenv.Until(t, "the writes wait", func() bool { return writes.Waiting("admin") == many-1 })
	send("user:ann/system:masters", "POST", configMaps, codec.TypeJSON, `{"metadata":{"name":"ann"}}`)
	send("node:w1", "PATCH", "/api/v1/nodes/w1/status", mergePatch, `{"status":{"addresses":[{"type":"InternalIP","address":"192.0.2.1"}]}}`)
	testenv.Until(t, "all wait", func() bool { return writes.Waiting("ann") == 1 && writes.Waiting("system:node:w1") == 1 })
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

// TestClientWithTooManyRequestsIsRefused: it is told when to come back, and others are served.
func TestClientWithTooManyRequestsIsRefused(t *testing.T) {
	t.Parallel()
	f := newFixture(t, func(c *Config) { c.MaxRequests = 8 })
	for f.server.requests.TryAcquire("admin", 1) {
	}
	if r := f.want(f.do("GET", configMaps, "", ""), 429, "admin has too many requests"); r.header.Get("Retry-After") != "1" {
		t.Errorf("header %v", r.header)
	}
	f.want(f.as("user:ann/system:masters", "GET", configMaps, "", ""), 200, "")
	f.want(f.as("user:ann/system:masters", "GET", "/metrics", "", ""), 200, `shepherd_api_flow_requests_refused_total{flow="people"} 1`)
}

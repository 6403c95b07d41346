package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// boundedMemory runs a command in a process that may have that many KB of data.
func boundedMemory(limit int) func(*exec.Cmd) {
	return func(cmd *exec.Cmd) {
		cmd.Args = append([]string{"sh", "-c", `ulimit -d "$0" && exec "$@"`, fmt.Sprint(limit), cmd.Path}, cmd.Args[1:]...)
		cmd.Path = "/bin/sh"
	}
}

// agentClient speaks with the certificate of a node's agent, over one connection
// for each server.
func (s *testServer) agentClient(node string) *http.Client {
	s.t.Helper()
	ca, err := pki.LoadCA(filepath.Join(s.dir, "pki"))
	if err != nil {
		s.t.Fatal(err)
	}
	source, err := pki.OpenSource(s.t.TempDir(), "agent")
	if err != nil {
		s.t.Fatal(err)
	}
	cert, err := ca.Issue(pki.Request{Role: pki.RoleAgent, Name: node, Public: source.Key().Public(), TTL: time.Hour}, time.Now())
	if err == nil {
		err = source.Install(cert)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	transport := &http2.Transport{TLSClientConfig: pki.NewVerifier(ca, time.Now).ClientConfig(source)}
	s.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// poison is a request that costs little to send.
type poison struct{ name, method, path, contentType, body string }

func poisons() []poison {
	const json, strategic = "application/json", "application/strategic-merge-patch+json"
	text := strings.Repeat("x", 1300<<10)
	conditions := make([]string, 10_000)
	for i := range conditions {
		conditions[i] = fmt.Sprintf(`{"type":"t%d"}`, i)
	}
	// A node of 700,000 empty conditions: the envelope, its type, the status in it.
	empty := strings.Repeat("\x22\x00", 700_000)
	empty = "k8s\x00\x12\xc4\xb9\x55\x1a\xc0\xb9\x55" + empty
	return []poison{
		{"aliases", "POST", "/api/v1/namespaces/default/events", "application/yaml",
			"metadata: {name: e}\nmessage: &a " + text + "\nx: [" + strings.Repeat("*a ,", 50_000) + "]\n"},
		{"endless digits", "POST", "/api/v1/nodes", json, `{"metadata":{"name":"w1"},"status":{"capacity":{"cpu":"1e-2147483647"}}}`},
		{"empty elements", "POST", "/api/v1/nodes", "application/vnd.kubernetes.protobuf", empty},
		{"long lists", "PATCH", "/api/v1/nodes/w1/status", strategic, `{"status":{"conditions":[` + strings.Join(conditions, ",") + `]}}`},
		{"large event", "POST", "/api/v1/namespaces/default/events", json, `{"metadata":{"name":"e"},"involvedObject":{"namespace":"default"},"message":"` + text + `"}`},
	}
}

// TestPoisonedRequests has an agent send what once ended a server, or stopped all
// writes through it, to each server of one cluster. Nobody falls, and others write.
func TestPoisonedRequests(t *testing.T) {
	const memory = 1 << 20 // KB
	a := newServer(t, "a").runAs(t, boundedMemory(memory), "--bootstrap")
	a.awaitReady()
	servers := []*testServer{a}
	for _, name := range []string{"b", "c"} {
		s := newServer(t, name).runAs(t, boundedMemory(memory), "--join", a.address, "--token-file", a.token(pki.RoleServer))
		s.awaitReady()
		servers = append(servers, s)
	}
	before := a.awaitVoters(3)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	agent := a.agentClient("w1")
	send := func(s *testServer, p poison) (int, string) {
		t.Helper()
		req, err := http.NewRequestWithContext(ctx, p.method, "https://"+s.address+p.path, strings.NewReader(p.body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", p.contentType)
		res, err := agent.Do(req)
		if err != nil {
			t.Fatalf("%s through %s: %v", p.name, s.name, err)
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		if err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, string(text)
	}
	if code, text := send(a, poison{"its node", "POST", "/api/v1/nodes", "application/json", `{"metadata":{"name":"w1"}}`}); code != http.StatusCreated {
		t.Fatalf("%d %s", code, text)
	}
	for _, s := range servers {
		for range 50 {
			body, _ := io.Pipe() // nothing ever comes
			req, err := http.NewRequestWithContext(ctx, "POST", "https://"+s.address+"/api/v1/namespaces/default/events", body)
			if err != nil {
				t.Fatal(err)
			}
			req.ContentLength = 3 << 20
			go func() {
				if res, err := agent.Do(req); err == nil {
					res.Body.Close()
				}
			}()
		}
		for _, p := range poisons() {
			if code, text := send(s, p); code != http.StatusRequestEntityTooLarge {
				t.Errorf("%s through %s: %d %.300s", p.name, s.name, code, text)
			}
		}
	}
	for _, s := range servers {
		s.mustRun()
		if err := created(s.post("after-" + s.name)); err != nil {
			t.Errorf("a write of another through %s: %v", s.name, err)
		}
	}
	if after := a.awaitVoters(3); after.Leader != before.Leader || after.Term != before.Term {
		t.Errorf("%s leads in term %d, not %s in term %d", after.Leader, after.Term, before.Leader, before.Term)
	}
}

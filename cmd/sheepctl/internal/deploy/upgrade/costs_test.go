package upgrade

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

const countedAgents = 30

// countingCluster is the machines and the API of a server and its workers. It counts the calls that they get.
type countingCluster struct {
	machine.Simulation
	nodes  []corev1.Node
	silent string // the node whose agent does not respond

	mu                            sync.Mutex
	calls, inFlight, mostInFlight int
}

// count takes a round trip on the bubble's clock.
func (c *countingCluster) count() {
	c.mu.Lock()
	c.calls++
	c.inFlight++
	c.mostInFlight = max(c.mostInFlight, c.inFlight)
	c.mu.Unlock()
	time.Sleep(time.Millisecond)
	c.mu.Lock()
	c.inFlight--
	c.mu.Unlock()
}

func (c *countingCluster) Executor(string) remote.Server {
	s := remote.Server{}
	remote.Handle(s, remote.Run, func(call *remote.Call, p remote.Program) (remote.None, error) {
		c.count()
		out := "shepherd v1.0.0"
		if p.Args[0] == "systemctl" {
			out = "7"
		}
		_, err := io.WriteString(call.Output, out)
		return remote.None{}, err
	})
	return s
}

func (c *countingCluster) RoundTrip(req *http.Request) (*http.Response, error) {
	c.count()
	var body any
	code := http.StatusOK
	switch req.URL.Path {
	case wire.PathStatus:
		body = deploytest.StatusOf("s*")
	case objects.NodesPath:
		body = corev1.NodeList{Items: c.nodes}
	case objects.NodesPath + "/" + c.silent + "/proxy/healthz":
		code = http.StatusBadGateway
	}
	text, err := json.Marshal(body)
	return &http.Response{StatusCode: code, Body: io.NopCloser(bytes.NewReader(text))}, err
}

// upgraded returns an upgrade whose machines all run the new release.
func (c *countingCluster) upgraded(t *testing.T) *upgrade {
	var names []string
	for i := range countedAgents {
		names = append(names, fmt.Sprint("w", i))
	}
	c.nodes = deploytest.NodesOf(strings.Join(names, " "))
	for i := range c.nodes {
		c.nodes[i].Status.NodeInfo.ContainerRuntimeVersion = "shepherd://1.0.0"
	}
	console := dialogue.NewConsole(io.Discard)
	link := machine.NewLink(console)
	if err := link.Open(t.Context(), machine.LinkOptions{Simulation: c}); err != nil {
		t.Fatal(err)
	}
	hosts := deploytest.FleetOf("s:S " + strings.Join(names, ":A ") + ":A")
	u := &upgrade{Connection: &session.Connection{Console: console, Link: link, Hosts: hosts}, replaced: map[*machine.Host]bool{}}
	for _, h := range hosts {
		h.Link, h.Transport, h.Version = link, c, "v1.0.0"
		u.replaced[h] = true
	}
	return u
}

// An upgrade checks all agents before each restart, so each request for an agent is sent quadratically often.
func TestHealthCheckSendsOneRequestForEachAgent(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*countingCluster)
		want  string
	}{
		"healthy":       {func(*countingCluster) {}, ""},
		"not ready":     {func(c *countingCluster) { c.nodes[7].Status.Conditions = nil }, "node w7 is not Ready"},
		"no Node":       {func(c *countingCluster) { c.nodes = c.nodes[1:] }, "node w0 is not Ready"},
		"no response":   {func(c *countingCluster) { c.silent = "w7" }, "the agent of node w7 does not respond"},
		"an old status": {func(c *countingCluster) { c.nodes[7].Status.NodeInfo.ContainerRuntimeVersion = "old" }, "w7 still reports old"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var cluster countingCluster
			u := cluster.upgraded(t)
			c.fault(&cluster)
			err := u.checkHealth(t.Context())
			if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
				t.Errorf("%s: got %v, want %q", name, err, c.want)
			}
			if limit := countedAgents + 2; cluster.calls > limit { // the status and the list of nodes
				t.Errorf("%s: %d requests, want at most %d", name, cluster.calls, limit)
			}
		})
	}
}

func TestVersionsAreReadInParallel(t *testing.T) {
	for wantedSum, wantCalls := range map[string]int{"sum": 1, "new sum": 1 + 2*countedAgents} {
		synctest.Test(t, func(t *testing.T) {
			var cluster countingCluster
			var candidates []*candidate
			for _, s := range cluster.upgraded(t).Services(machine.Listed) {
				candidates = append(candidates, &candidate{Service: s, wantedSum: wantedSum})
			}
			if err := readVersions(t.Context(), candidates); err != nil {
				t.Fatal(err)
			}
			for _, c := range candidates {
				if isNeeded := c.Role == layout.Server || c.isOutdated(); isNeeded && c.version != "v1.0.0" {
					t.Errorf("%s %s has the version %q", c.Role, c.Name(), c.version)
				}
			}
			if cluster.calls != wantCalls || cluster.mostInFlight < min(wantCalls, 8) {
				t.Errorf("%s: %d calls and at most %d at once, want %d in parallel", wantedSum, cluster.calls, cluster.mostInFlight, wantCalls)
			}
		})
	}
}

package e2e

import (
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const counter = `apiVersion: apps/v1
kind: Deployment
metadata: {name: counter}
spec:
  selector: {matchLabels: {app: counter}}
  template:
    metadata: {labels: {app: counter}}
    spec: {nodeName: %s, terminationGracePeriodSeconds: 0, containers: [{name: main, image: "%s", args: [count, "%d"]}]}
`

// TestEveryLineOutlivesARelease has far more lines than a pod's record holds, on two nodes.
func TestEveryLineOutlivesARelease(t *testing.T) {
	const lines = 20000
	c := ownCluster(t, 2)
	p := c.sheepctl(t)
	var pods []string
	for _, node := range []string{"w1", "w2"} {
		p.apply(t, fmt.Sprintf(counter, node, toolsRef, lines))
		p.run(t, "rollout", "status", "deployment/counter", "--timeout=300s")
		pod := p.run(t, "get", "pods", "--field-selector=spec.nodeName="+node, "-o", "jsonpath={.items[0].metadata.name}")
		c.awaitOutput(t, p, "logs --tail=1 "+pod, fmt.Sprint("line ", lines-1))
		pods = append(pods, pod)
	}
	p.run(t, "wait", "--for=delete", "pod/"+pods[0], "--timeout=300s")
	c.awaitOutput(t, p, "postmortem "+pods[0], "deleted at")

	const since = "postmortem deployment/counter --since 24h"
	got := strings.Split(strings.TrimSpace(p.run(t, strings.Fields(since)...)), "\n")
	if len(got) != 2*lines {
		t.Fatalf("%d lines, want %d; the first is %q", len(got), 2*lines, got[0])
	}
	for i, line := range got {
		if want := fmt.Sprintf("Z %s/main line %d", pods[i/lines], i%lines); !strings.HasSuffix(line, want) {
			t.Fatalf("line %d is %q, want %q", i, line, want)
		}
	}
	p.wantFailure(t, "", since+" --as=nobody", `cannot get resource "pods/log"`)

	refusal, _ := p.try(t, "", "logs", pods[0])
	_, advice, _ := strings.Cut(refusal, "its lines: sheepctl ")
	if out := p.run(t, strings.Fields(advice)...); strings.Count(out, pods[0]) != lines {
		t.Errorf("the advice of %q prints %d bytes", refusal, len(out))
	}

	noError(t, c.workers[0].Daemon.Kill())
	out, code := p.try(t, "", strings.Fields(since)...)
	if code == 0 || !strings.Contains(out, "lines of node w1 are missing") || strings.Count(out, pods[1]) != lines {
		t.Errorf("without w1, exit code %d, and %.300s", code, out)
	}
	noError(t, c.workers[0].Daemon.Start())
	c.awaitOutput(t, p, since, pods[0]+"/main line 0\n")
}

var rawRequest = regexp.MustCompile("sheepctl get --raw ([^\\s`]+)")

// TestRawRequestsOfTheManual runs each of them on an ingress node that has had a visitor.
func TestRawRequestsOfTheManual(t *testing.T) {
	c := ownCluster(t, 1)
	p := c.sheepctl(t)
	p.apply(t, manifest("web", 1))
	c.setDeskHosts(t, "10.99.0.200 shop.internal")
	p.run(t, "publish", "web", "shop.internal", "--no-tls")

	manual := os.DirFS("../../../cmd/docs")
	var paths []string
	noError(t, fs.WalkDir(manual, ".", func(page string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := fs.ReadFile(manual, page)
		for _, match := range rawRequest.FindAllSubmatch(text, -1) {
			paths = append(paths, strings.ReplaceAll(string(match[1]), "/NAME/", "/w1/"))
		}
		return err
	}))
	const accessLog = "/api/v1/nodes/w1/proxy/ingress/log"
	if !slices.Contains(paths, accessLog) {
		t.Fatalf("the manual's requests are %q", paths)
	}
	c.awaitOutput(t, p, "get --raw "+accessLog, "shop.internal")
	for _, path := range paths {
		if p.run(t, "get", "--raw", path) == "" {
			t.Errorf("%s is empty", path)
		}
	}
}

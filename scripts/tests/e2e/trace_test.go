package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

const closedPolicy = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed}
spec: {podSelector: {}, policyTypes: [Egress]}
`

// TestTrace asks what becomes of a pod's connection, before and after a policy forbids it.
func TestTrace(t *testing.T) {
	c := sharedCluster(t)
	p := deploy(t, c, "traced", 2)
	var pod string
	for name := range mustRunningPods(t, c, p.namespace) {
		pod = name
	}
	type result struct {
		Steps         []struct{ Step, Text string }
		Ends, Reached int
	}
	// told waits until the trace ends there: endpoints and peers take a moment.
	told := func(target string, reached, ends int) {
		t.Helper()
		c.await(t, 30*time.Second, "trace to "+target, func(context.Context) error {
			out, code := p.try(t, "", "network", "trace", pod, target, "-o", "json")
			var r result
			if code != 0 {
				return errors.New(out)
			}
			if err := json.Unmarshal([]byte(out), &r); err != nil {
				return err
			}
			if r.Reached != reached || r.Ends != ends {
				return fmt.Errorf("%d of %d reached, want %d of %d: %v", r.Reached, r.Ends, reached, ends, r.Steps)
			}
			return nil
		})
	}
	told("web:80", 2, 2)
	told("kubernetes.default:443", 3, 3)
	for _, target := range []string{"web:81", "nope:80", "web"} {
		if out, code := p.try(t, "", "network", "trace", pod, target); code != 1 {
			t.Errorf("trace to %s: exit code %d\n%s", target, code, out)
		}
	}
	if out, code := p.try(t, closedPolicy, "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	told("web:80", 1, 2) // itself
	t.Log(p.run(t, "network", "trace", pod, "web:80"))

	// The node of the pod counts what it refuses.
	pods := mustRunningPods(t, c, p.namespace)
	own := pods[pod]
	delete(pods, pod)
	var other string
	for _, o := range pods {
		other = o.ip
	}
	c.await(t, 30*time.Second, "a refused packet that is counted", func(ctx context.Context) error {
		_, err := c.workers[0].Get(ctx, "http://"+own.ip+":8080/call/"+other+":8080") // which it may not
		text := p.run(t, "get", "--raw", "/api/v1/nodes/"+own.node+"/proxy/metrics")
		for line := range strings.Lines(text) {
			if strings.HasPrefix(line, `shepherd_policy_denied_packets_total{namespace="traced",pod="`+pod+`",direction="egress"}`) && !strings.HasSuffix(line, " 0\n") {
				return nil
			}
		}
		return fmt.Errorf("not in %s, %w", text, err)
	})
}

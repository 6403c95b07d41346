package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// TestLoadBalancer asks a Service at an address of the local network, from a machine
// that knows nothing of the cluster, also after the node that held it was lost.
func TestLoadBalancer(t *testing.T) {
	c := newCluster(t, 2, quickConfig)
	p := c.sheepctl(t)
	if out, code := p.try(t, manifest("web", 2), "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	p.run(t, "patch", "service", "web", "-p", `{"spec":{"type":"LoadBalancer"}}`)
	ip, holder := c.awaitHolder(t, "")
	c.awaitAnswer(t, ip)
	p.run(t, "patch", "service", "web", "-p", `{"spec":{"loadBalancerSourceRanges":["198.51.100.0/24"]}}`)
	c.await(t, time.Minute, "a refusal for who may not call", func(ctx context.Context) error {
		if _, err := c.desk.Get(ctx, "http://"+ip+"/healthz"); err == nil || !strings.Contains(err.Error(), "refused") {
			return fmt.Errorf("the desk is told %v", err)
		}
		return nil
	})
	p.run(t, "patch", "service", "web", "-p", `{"spec":{"loadBalancerSourceRanges":null}}`)
	c.awaitAnswer(t, ip)
	for _, w := range c.workers {
		if w.Name == holder {
			if err := w.PowerOff(); err != nil {
				t.Fatal(err)
			}
		}
	}
	began := time.Now()
	moved, next := c.awaitHolder(t, holder)
	c.awaitAnswer(t, moved)
	t.Logf("%s went from %s to %s, and answers after %v", ip, holder, next, time.Since(began))
	if moved != ip {
		t.Errorf("the address changed from %s to %s", ip, moved)
	}
}

// awaitHolder waits until Service web has an address that a node other than that one
// holds.
func (c *testCluster) awaitHolder(t testing.TB, other string) (ip, holder string) {
	t.Helper()
	c.await(t, time.Minute, "a holder of the address", func(ctx context.Context) error {
		s, err := c.client.CoreV1().Services("default").Get(ctx, "web", metav1.GetOptions{})
		if err != nil {
			return err
		}
		holder = s.Annotations[resource.AnnotationHolder]
		if in := s.Status.LoadBalancer.Ingress; len(in) != 1 || holder == "" || holder == other {
			return fmt.Errorf("ingress %+v, held by %q", in, holder)
		}
		ip = s.Status.LoadBalancer.Ingress[0].IP
		return nil
	})
	return ip, holder
}

// awaitAnswer waits until several requests in a row are answered.
func (c *testCluster) awaitAnswer(t *testing.T, ip string) {
	t.Helper()
	c.await(t, time.Minute, "answers at "+ip, func(ctx context.Context) error {
		for range 5 {
			ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
			_, err := c.desk.Get(ctx, "http://"+ip+"/healthz")
			cancel()
			if err != nil {
				return errors.Join(fmt.Errorf("from the desk"), err)
			}
		}
		return nil
	})
}

//go:build soak

package main

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

//gate:release operations
func TestMemoryLimitOfSmallFollowers(t *testing.T) {
	a := limitedTo(t, 16<<30, newServer(t, "a"), "--bootstrap")
	b, c := a.joinLimited("b", 512<<20), a.joinLimited("c", 512<<20)
	a.awaitVoters(3)
	if got := a.fill(497); got != 51 {
		t.Errorf("%d MiB were stored, want 51", got)
	}
	for _, s := range []*limitedServer{b, c} {
		s.all(1, call{path: "/api/v1/configmaps", media: mediaProtobuf, least: 50 << 20})
	}
}

//gate:release operations
func TestMemoryLimitOfSmallJoiners(t *testing.T) {
	a := limitedTo(t, 16<<30, newServer(t, "a"), "--bootstrap")
	stored := a.fill(70)
	b, c := a.joinLimited("b", 512<<20), a.joinLimited("c", 512<<20)
	a.awaitVoters(3)
	stored += a.fill(1)
	out, ok := sheepctl(t)(a.testServer, "doctor")
	if stored != 71 || ok || !strings.Contains(out, "can exhaust the memory of b (512 MiB)") {
		t.Errorf("%d MiB were stored, want 71 and a failure of doctor:\n%s", stored, out)
	}
	if stored += a.fill(500); stored != 127 {
		t.Errorf("%d MiB were stored, want 127", stored)
	}
	a.awaitVoters(3)
	a.kill()
	for _, s := range []*limitedServer{b, c} {
		s.await(call{path: "/api/v1/configmaps", media: mediaProtobuf, least: 120 << 20})
		s.all(1, call{path: "/readyz"})
	}
}

// TestMemoryLimitOfControllers asks for 3 GB of pods, which a new leader finds all at once.
//
//gate:release operations
func TestMemoryLimitOfControllers(t *testing.T) {
	t.Run("long values", func(t *testing.T) { scaleLargeTemplates(t, 200, 100, 290) })
	t.Run("many values", func(t *testing.T) { scaleLargeTemplates(t, 16, 2500, 1) })
}

func scaleLargeTemplates(t *testing.T, n, variables, length int) {
	const deployments = "/apis/apps/v1/namespaces/default/deployments"
	a := newLimitedServer(t)
	servers := []*limitedServer{a, a.joinLimited("b", 1<<30), a.joinLimited("c", 1<<30)}
	a.awaitVoters(3)
	var env []string
	for i := range variables {
		env = append(env, fmt.Sprintf(`{"name":"V%d","value":"%s"}`, i, strings.Repeat("x", length)))
	}
	a.all(n, call{method: "POST", path: deployments, media: mediaJSON, body: `{"metadata":{"name":"d%d"},"spec":{"replicas":0,"selector":{"matchLabels":{"app":"d%d"}},
		"template":{"metadata":{"labels":{"app":"d%d"}},"spec":{"containers":[{"name":"a","image":"a","env":[` + strings.Join(env, ",") + `]}]}}}}`})
	a.all(n, call{method: "PATCH", path: deployments + "/d%d/scale", media: mediaMerge, body: `{"spec":{"replicas":500}}`})
	leader := a.awaitVoters(3).Leader
	var rest []*limitedServer
	for _, s := range servers {
		if s.name == leader {
			s.kill()
		} else {
			rest = append(rest, s)
		}
	}
	eventually(t, 5*time.Minute, "the controllers do not reach the storage quota", func() error {
		if !rest[0].Running() || !rest[1].Running() {
			t.Fatal("a successor has died")
		}
		if !strings.Contains(rest[0].out.String()+rest[1].out.String(), "controllers cannot create some objects") {
			return fmt.Errorf("no successor of %s says so", leader)
		}
		return nil
	})
	for _, s := range rest {
		s.all(1, call{path: "/readyz"})
	}
	rest[0].all(n, call{method: "DELETE", path: deployments + "/d%d"})
	eventually(t, 5*time.Minute, "the pods stay", func() error {
		_, list, err := rest[0].get(defaultPods + "?limit=1")
		if err == nil && !strings.Contains(list, `"items":[]`) {
			err = fmt.Errorf("%.200s", list)
		}
		return err
	})
	for _, s := range rest {
		s.all(1, call{path: "/readyz"})
	}
}

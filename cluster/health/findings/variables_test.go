package findings

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

func TestPodsWithOldVariables(t *testing.T) {
	const key = "variables:secret/shop/login:deployment/shop/web"
	const oneKey, allKeys = `"env": [{"valueFrom": {"secretKeyRef": {"name": "login", "key": "password"}}}]`,
		`"envFrom": [{"secretRef": {"name": "login"}}]`
	values := func(text string) *Checksums {
		user, password, _ := strings.Cut(text, ":")
		if text == "" {
			return nil
		}
		return ChecksumsOf(map[string]string{"user": user, "password": password})
	}
	change := func(age time.Duration, from, to string) Lead {
		c := edit("secrets", "shop", "login", age)
		c.Before, c.After = values(from), values(to)
		return c
	}
	state := func(reads string, released time.Duration, changes ...Lead) *State {
		s := shop(t)
		const web = `{"metadata": {"creationTimestamp": %q}, "spec": {"template": {"spec": {
			"containers": [{"name": "web", %s}], "volumes": [{"secret": {"secretName": "login"}}]}}}}`
		if err := s.Controllers[0].UnmarshalJSON(fmt.Appendf(nil, web, now.Add(-released).Format(time.RFC3339), reads)); err != nil {
			t.Fatal(err)
		}
		started := corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: before(time.Hour)}}
		s.Pods[0].Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "web", Ready: true, State: started}}
		s.Journal = fixedJournal{changes: changes}
		return s
	}
	warning := func(s *State) (found Finding) {
		for f := range Judge(s).All() {
			if f.Key == key {
				found = f
			}
		}
		return found
	}
	rolledBack := func(s *State) *State {
		const status = `{"conditions": [{"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}]}`
		if err := json.Unmarshal([]byte(status), &s.Controllers[0].Status); err != nil {
			t.Fatal(err)
		}
		return s
	}
	password := change(60, "ann:old", "ann:new")
	for name, c := range map[string]struct {
		state *State
		warns bool
	}{
		"its key":               {state(oneKey, day, password), true},
		"any key":               {state(allKeys, day, password), true},
		"replaced by another":   {state(oneKey, day, change(59, "", "ann:new"), change(60, "ann:old", "")), true},
		"replaced by the same":  {state(allKeys, day, change(59, "", "ann:old"), change(60, "ann:old", "")), false},
		"changed back":          {state(oneKey, day, change(30, "ann:new", "ann:old"), password), false},
		"only deleted":          {state(oneKey, day, change(60, "ann:old", "")), false},
		"another key":           {state(oneKey, day, change(60, "ann:old", "bob:old")), false},
		"only labels":           {state(allKeys, day, change(60, "ann:old", "ann:old")), false},
		"before the start":      {state(oneKey, day, change(7200, "ann:old", "ann:new")), false},
		"only a volume":         {state(`"args": []`, day, password), false},
		"a rollout follows":     {state(oneKey, 59*time.Second, password), false},
		"a rollout has failed":  {rolledBack(state(oneKey, 59*time.Second, password)), true},
		"after a failure":       {rolledBack(state(oneKey, 5*time.Minute, password)), true},
		"a rollout has left it": {state(oneKey, 1799*time.Second, change(1800, "ann:old", "ann:new")), true},
		"after a rollout":       {state(oneKey, 5*time.Minute, password), true},
	} {
		if got := warning(c.state); (got.Status == Warning) != c.warns {
			t.Errorf("%s: the finding is %+v", name, got)
		}
	}

	first, forgotten := state(oneKey, day, password), state(oneKey, day)
	forgotten.Previous = Judge(first)
	if got, want := warning(forgotten).Remedy, "restart them with `sheepctl rollout restart deployment/web -n shop`"; got != want {
		t.Errorf("after the journal has forgotten the change, the remedy is %q, want %q", got, want)
	}
	forgotten.Controllers[0].Spec.Paused = true
	if got := warning(forgotten).Remedy; !strings.Contains(got, "`sheepctl delete pod web-1 -n shop`") {
		t.Errorf("a paused Deployment cannot be restarted, and the remedy is %q", got)
	}
	forgotten.Pods[0].Status.ContainerStatuses[0].State.Running.StartedAt = before(time.Second)
	if got := warning(forgotten); got.Key != "" {
		t.Errorf("the warning outlasts a restart: %+v", got)
	}
}

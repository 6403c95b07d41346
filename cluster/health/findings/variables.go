package findings

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

const variablesCheck = "variables"

// staleReaders are the running pods that have read a Secret or a ConfigMap into variables before it changed.
type staleReaders struct {
	namespace string
	source    workload.Source
	changed   time.Time
	pods      []string
	workloads []string // as kubectl takes them
}

// checkVariables warns of pods whose variables are older than their Secret or ConfigMap. Their successors get other values.
func checkVariables(v *view, out *results) {
	edits := sourceEdits{v: v, byNamespace: map[string][]Lead{}}
	bySubject := map[string]*staleReaders{}
	for _, p := range v.Pods {
		w := v.workloads.Of(p)
		if w == nil || p.DeletionTimestamp != nil || !slices.Contains([]string{"Deployment", "StatefulSet", "DaemonSet"}, w.Kind) {
			continue
		}
		for _, variable := range v.workloads.Variables(w) {
			changed := edits.last(p.Namespace, variable.Source)
			if changed.IsZero() || !runsSinceBefore(p, variable.Container, changed) {
				continue
			}
			released := v.workloads.Released(p)
			if changed.Sub(released) <= dateError && v.since(released) < maintenanceTime {
				continue // a rollout replaces the pod, as after `helm upgrade`
			}
			subject := subjectOf(variable.Resource, p.Namespace, variable.Name)
			if bySubject[subject] == nil {
				bySubject[subject] = &staleReaders{namespace: p.Namespace, source: variable.Source}
			}
			r := bySubject[subject]
			r.changed = later(r.changed, changed)
			r.pods = append(r.pods, p.Name)
			r.workloads = append(r.workloads, strings.ToLower(w.Kind)+"/"+w.Name)
		}
	}
	for _, subject := range slices.Sorted(maps.Keys(bySubject)) {
		bySubject[subject].report(out)
	}
}

func (r *staleReaders) report(out *results) {
	slices.Sort(r.pods)
	slices.Sort(r.workloads)
	message := "it has changed after these pods read it into their variables: " + some(slices.Compact(r.pods))
	remedy := fmt.Sprintf("restart them with `sheepctl rollout restart %s -n %s`", strings.Join(slices.Compact(r.workloads), " "), r.namespace)
	f := out.aboutObject(r.source.Resource, r.namespace, r.source.Name).add(Warning, message, remedy)
	f.Since = r.changed
}

// runsSinceBefore reports whether a container that runs now has started before a time.
func runsSinceBefore(p *corev1.Pod, container string, t time.Time) bool {
	return slices.ContainsFunc(slices.Concat(p.Status.ContainerStatuses, p.Status.InitContainerStatuses), func(c corev1.ContainerStatus) bool {
		return c.Name == container && c.State.Running != nil && t.Sub(c.State.Running.StartedAt.Time) > dateError
	})
}

// sourceEdits finds when Secrets and ConfigMaps have changed.
type sourceEdits struct {
	v           *view
	byNamespace map[string][]Lead
}

// last returns when a source's values have last changed, or zero.
func (e sourceEdits) last(namespace string, source workload.Source) (at time.Time) {
	changes, known := e.byNamespace[namespace]
	if !known {
		changes = e.load(namespace)
		e.byNamespace[namespace] = changes
	}
	for _, c := range changes {
		if c.Resource == source.Resource && c.Subject == subjectOf(source.Resource, namespace, source.Name) && changesKey(c, source.Key) {
			at = later(at, c.Time)
		}
	}
	return at
}

// load adds the changes behind the last report's warnings, if the journal has forgotten them. Pods may run much longer.
func (e sourceEdits) load(namespace string) []Lead {
	all, _ := e.v.changesIn(namespace)
	changes := slices.DeleteFunc(all, func(c Lead) bool { return c.Resource != "secrets" && c.Resource != "configmaps" })
	if e.v.Previous == nil {
		return changes
	}
	for f := range e.v.Previous.All() {
		if f.Check != variablesCheck || f.Namespace != namespace {
			continue
		}
		isIt := func(c Lead) bool { return c.Subject == f.Subject && c.Time.Equal(f.Since) }
		if !slices.ContainsFunc(changes, isIt) {
			changes = append(changes, Lead{Subject: f.Subject, Resource: f.Resource, Time: f.Since, Action: Created})
		}
	}
	return changes
}

// changesKey reports whether a change may have given a key another value. "" stands for all keys.
func changesKey(c Lead, key string) bool {
	if c.Action != Edited {
		return c.Action == Created
	}
	for _, field := range c.Fields {
		changed, isValue := strings.CutPrefix(field, "data.")
		if isValue && (key == "" || changed == key) {
			return true
		}
	}
	// The fields are sorted, so only later ones may have been left out.
	return c.MoreFields && len(c.Fields) > 0 && c.Fields[len(c.Fields)-1] < "data."+key
}

package findings

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

const variablesCheck = "variables"

// Checksums tell which values of a Secret or a ConfigMap a change has touched. They never leave a server's memory.
type Checksums struct {
	all uint32
	// byKey has the checksum of each key and of its value. It is nil if there are too many.
	byKey [][2]uint32
}

// ChecksumsOf takes the data of an object.
func ChecksumsOf[V string | []byte](data map[string]V) *Checksums {
	const maxKeys = 64
	c := &Checksums{}
	for _, key := range slices.Sorted(maps.Keys(data)) {
		pair := [2]uint32{crc32.ChecksumIEEE([]byte(key)), crc32.ChecksumIEEE([]byte(data[key]))}
		c.all = crc32.Update(c.all, crc32.IEEETable, fmt.Append(nil, pair))
		if len(data) <= maxKeys {
			c.byKey = append(c.byKey, pair)
		}
	}
	return c
}

// differ reports whether a key has another value. "" stands for all keys.
func (c *Checksums) differ(other *Checksums, key string) bool {
	if key == "" || c.byKey == nil || other.byKey == nil {
		return c.all != other.all
	}
	isKey := func(pair [2]uint32) bool { return pair[0] == crc32.ChecksumIEEE([]byte(key)) }
	mine, theirs := slices.IndexFunc(c.byKey, isKey), slices.IndexFunc(other.byKey, isKey)
	if mine < 0 || theirs < 0 {
		return mine != theirs
	}
	return c.byKey[mine] != other.byKey[theirs]
}

// staleReaders are the running pods of a workload that have read a Secret or a ConfigMap into variables before it changed.
type staleReaders struct {
	workload *Workload
	source   workload.Source
	changed  time.Time
	pods     []string
}

// checkVariables warns of pods whose variables are older than their Secret or ConfigMap. Their successors get other values.
func checkVariables(v *view, out *results) {
	edits := newSourceEdits(v)
	byKey := map[string]*staleReaders{}
	for _, p := range v.Pods {
		w := v.workloads.Of(p)
		if w == nil || p.DeletionTimestamp != nil || !slices.Contains([]string{"Deployment", "StatefulSet", "DaemonSet"}, w.Kind) {
			continue
		}
		for _, variable := range v.workloads.Variables(p) {
			changed := edits.since(startOfRun(p, variable.Container), w, variable.Source)
			if changed.IsZero() {
				continue
			}
			released := v.workloads.Released(p)
			if changed.Sub(released) <= dateError && v.since(released) < maintenanceTime && v.workloads.RestartsAsItIs(w) {
				continue // a rollout replaces the pod, as after `helm upgrade`
			}
			key := variablesKey(w, variable.Source)
			if byKey[key] == nil {
				byKey[key] = &staleReaders{workload: w, source: variable.Source}
			}
			r := byKey[key]
			r.changed = later(r.changed, changed)
			r.pods = append(r.pods, p.Name)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		byKey[key].report(v, out)
	}
}

func variablesKey(w *Workload, source workload.Source) string {
	return variablesCheck + ":" + subjectOf(source.Resource, w.Namespace, source.Name) + ":" + subjectOfWorkload(w)
}

func (r *staleReaders) report(v *view, out *results) {
	slices.Sort(r.pods)
	w, pods := r.workload, slices.Compact(r.pods)
	remedy := fmt.Sprintf("restart them with `sheepctl rollout restart %s/%s -n %s`", strings.ToLower(w.Kind), w.Name, w.Namespace)
	if !v.workloads.RestartsAsItIs(w) {
		remedy = fmt.Sprintf("delete them one at a time, as with `sheepctl delete pod %s -n %s`", pods[0], w.Namespace)
	}
	about := out.aboutObject(r.source.Resource, w.Namespace, r.source.Name).variant(subjectOfWorkload(w))
	about.add(Warning, "it has changed after these pods read it into their variables: "+some(pods), remedy).Since = r.changed
}

// startOfRun is zero unless the container runs.
func startOfRun(p *corev1.Pod, container string) time.Time {
	for _, statuses := range [][]corev1.ContainerStatus{p.Status.ContainerStatuses, p.Status.InitContainerStatuses} {
		for i := range statuses {
			if c := &statuses[i]; c.Name == container && c.State.Running != nil {
				return c.State.Running.StartedAt.Time
			}
		}
	}
	return time.Time{}
}

// sourceEdits finds when Secrets and ConfigMaps have changed.
type sourceEdits struct {
	v           *view
	byNamespace map[string][]Lead
	// warned has the changes behind the last report's warnings, by their keys. Pods may outlive the journal's memory.
	warned map[string]time.Time
}

func newSourceEdits(v *view) sourceEdits {
	e := sourceEdits{v: v, byNamespace: map[string][]Lead{}, warned: map[string]time.Time{}}
	if v.Previous != nil {
		for f := range v.Previous.All() {
			if f.Check == variablesCheck {
				e.warned[f.Key] = f.Since
			}
		}
	}
	return e
}

// since returns the first change of a source after the start of a container, if its value is another one now. It is zero otherwise.
func (e sourceEdits) since(started time.Time, w *Workload, source workload.Source) time.Time {
	changes, known := e.byNamespace[w.Namespace]
	if !known {
		all, _ := e.v.changesIn(w.Namespace)
		changes = slices.DeleteFunc(all, func(c Lead) bool { return c.Before == nil && c.After == nil })
		e.byNamespace[w.Namespace] = changes
	}
	if started.IsZero() || len(changes)+len(e.warned) == 0 {
		return time.Time{}
	}
	subject := subjectOf(source.Resource, w.Namespace, source.Name)
	var newest, oldest *Lead
	for i := range changes {
		if c := &changes[i]; c.Subject == subject && c.Time.Sub(started) > dateError {
			newest, oldest = cmp.Or(newest, c), c
		}
	}
	warned := e.warned[variablesKey(w, source)]
	isForgotten := oldest == nil || oldest.Time.After(warned)
	switch {
	case isForgotten && warned.Sub(started) > dateError:
		return warned
	case oldest != nil && oldest.Before != nil && newest.After != nil && oldest.Before.differ(newest.After, source.Key):
		return oldest.Time
	}
	return time.Time{}
}

package plantest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// All lists the objects of a resource in a namespace, or in all for "".
func All[T plan.Object](c *Cluster, groupResource, namespace string) []T {
	c.T.Helper()
	objs, err := resource.List[T](c.Decoder, c.Store.View(), groupResource, namespace)
	if err != nil {
		c.T.Fatal(err)
	}
	return objs
}

// Exists reports whether an object of that key is stored.
func (c *Cluster) Exists(obj plan.Object) bool { return c.Store.View().Get(plan.KeyOf(obj)) != nil }

// Pods lists the pods of a namespace, or of all for "".
func (c *Cluster) Pods(namespace string) []*corev1.Pod {
	return All[*corev1.Pod](c, res.Pods, namespace)
}

// ActivePods lists the pods that are neither finished nor terminating.
func (c *Cluster) ActivePods(namespace string) []*corev1.Pod {
	return slices.DeleteFunc(c.Pods(namespace), func(p *corev1.Pod) bool { return !podutil.Active(p) })
}

// CountReady returns how many of the pods are ready.
func CountReady(pods []*corev1.Pod) int {
	n := 0
	for _, pod := range pods {
		if podutil.Ready(pod) {
			n++
		}
	}
	return n
}

// ReplicaSetSizes returns spec.replicas of each ReplicaSet, by image.
func (c *Cluster) ReplicaSetSizes() map[string]int32 {
	sizes := map[string]int32{}
	for _, set := range All[*appsv1.ReplicaSet](c, res.ReplicaSets, "default") {
		sizes[set.Spec.Template.Spec.Containers[0].Image] = ptr.Deref(set.Spec.Replicas, 1)
	}
	return sizes
}

// DeploymentCondition returns a Deployment's condition of that type, or nil.
func DeploymentCondition(status *appsv1.DeploymentStatus, kind appsv1.DeploymentConditionType) *appsv1.DeploymentCondition {
	if i := slices.IndexFunc(status.Conditions, func(c appsv1.DeploymentCondition) bool { return c.Type == kind }); i >= 0 {
		return &status.Conditions[i]
	}
	return nil
}

// Revision returns the ControllerRevision of that number.
func (c *Cluster) Revision(number int64) *appsv1.ControllerRevision {
	c.T.Helper()
	for _, r := range All[*appsv1.ControllerRevision](c, res.ControllerRevisions, "default") {
		if r.Revision == number {
			return r
		}
	}
	c.T.Fatalf("there is no revision %d", number)
	return nil
}

// Jobs are the Jobs of the test's namespace by name; true for those that run.
func (c *Cluster) Jobs() map[string]bool {
	jobs := map[string]bool{}
	for _, j := range All[*batchv1.Job](c, res.Jobs, "default") {
		jobs[j.Name] = JobReason(j, batchv1.JobComplete)+JobReason(j, batchv1.JobFailed) == ""
	}
	return jobs
}

// RunningJobs returns how many Jobs have not finished.
func (c *Cluster) RunningJobs() int {
	n := 0
	for _, runs := range c.Jobs() {
		if runs {
			n++
		}
	}
	return n
}

// JobReason is why the Job has the condition, or "".
func JobReason(j *batchv1.Job, kind batchv1.JobConditionType) string {
	for _, c := range j.Status.Conditions {
		if c.Type == kind && c.Status == corev1.ConditionTrue {
			return c.Reason
		}
	}
	return ""
}

// EndpointSlices lists the slices of a Service.
func (c *Cluster) EndpointSlices(service string) []*discoveryv1.EndpointSlice {
	return slices.DeleteFunc(All[*discoveryv1.EndpointSlice](c, res.EndpointSlices, "default"),
		func(s *discoveryv1.EndpointSlice) bool { return s.Labels[discoveryv1.LabelServiceName] != service })
}

// Events lists what events say, with how often, as "Deployment web ScalingReplicaSet x1: ...".
func (c *Cluster) Events(reason string) (lines []string) {
	for _, e := range All[*corev1.Event](c, res.Events, "") {
		if e.Reason == reason {
			lines = append(lines, fmt.Sprintf("%s %s %s x%d: %s", e.InvolvedObject.Kind, e.InvolvedObject.Name, e.Source.Component, e.Count, e.Message))
		}
	}
	return lines
}

// WantEvents fails the test unless there are n events with that reason, and the text is in them.
func (c *Cluster) WantEvents(reason string, n int, want string) {
	c.T.Helper()
	lines := c.Events(reason)
	if len(lines) != n || n > 0 && !strings.Contains(strings.Join(lines, "\n"), want) {
		c.T.Errorf("%d events %s, want %d with %q:\n%s", len(lines), reason, n, want, strings.Join(lines, "\n"))
	}
}

// EventReasons lists the reasons of all events.
func (c *Cluster) EventReasons() []string {
	var reasons []string
	for _, e := range All[*corev1.Event](c, res.Events, "default") {
		reasons = append(reasons, e.Reason)
	}
	return reasons
}

// CheckPodBounds checks after each command that the number of pods stays between these.
func (c *Cluster) CheckPodBounds(t *testing.T, fewestReady, most int) {
	c.Checks = append(c.Checks, func(v *fsm.View) error {
		serving, present := 0, 0
		for stored := range v.List(res.Pods, "default") {
			decoded, err := c.Decoder.Decode(stored)
			if err != nil {
				return err
			}
			if pod := decoded.(*corev1.Pod); podutil.Active(pod) {
				present++
				if podutil.Ready(pod) {
					serving++
				}
			}
		}
		if serving < fewestReady || present > most {
			return fmt.Errorf("%d pods serve, %d are there; want %d at least and %d at most", serving, present, fewestReady, most)
		}
		return nil
	})
}

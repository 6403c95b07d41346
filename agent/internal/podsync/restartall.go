package podsync

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/podplan"
	"github.com/shepherd-project/shepherd/agent/runtime"
)

// The action RestartAllContainers:
//
//  1. A container exits, and such a rule matches. Every container that has run is then superseded.
//  2. Those that still run are killed, without a grace period or a hook. The sandbox and the volumes stay.
//  3. The pod starts from its first init container. A container's next attempt ends its mark.
//
// The condition AllContainersRestarting is true while any container has the mark. An agent that starts meanwhile does
// not know which ones have it, and begins at step 1 again.

// restartAll carries out steps 1 and 2. It reports whether the pod must be planned again.
func (w *worker) restartAll(pod *corev1.Pod) bool {
	asks := func(spec corev1.Container) bool {
		c := w.container(spec.Name)
		return !c.respecified && podplan.RestartsAll(&spec, c.view())
	}
	begins := slices.ContainsFunc(pod.Spec.InitContainers, asks) || slices.ContainsFunc(pod.Spec.Containers, asks)
	if begins {
		w.cfg.Events.Pod(pod, "", corev1.EventTypeNormal, "RestartingAllContainers", "A container has exited, and its rule restarts all containers")
		w.supersedeAll(pod)
	}
	for _, list := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			if c := w.container(list[i].Name); c.superseded && c.state == runtime.Running && !c.killing {
				w.stopOne(pod, &list[i], 0, "Stopping container "+c.name+", because all containers restart")
			}
		}
	}
	return begins
}

func (w *worker) supersedeAll(pod *corev1.Pod) {
	for _, spec := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		c := w.container(spec.Name)
		c.superseded = c.state != ""
	}
}

// seedRestartAll continues a restart that an earlier agent has begun.
func (w *worker) seedRestartAll(pod *corev1.Pod) {
	restarting := func(c corev1.PodCondition) bool {
		return c.Type == corev1.AllContainersRestarting && c.Status == corev1.ConditionTrue
	}
	if slices.ContainsFunc(pod.Status.Conditions, restarting) {
		w.supersedeAll(pod)
	}
}

package controllers

import (
	"iter"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
	"github.com/shepherd-project/shepherd/fsm"
)

// untriedPods is the key of the waiting pods without those that were found to fit nowhere.
var untriedPods = fsm.Key{Resource: resPods}

// affectsScheduling tries all waiting pods again only after a change that can make room. They
// are planned together, so the room goes to the one with the highest priority.
func affectsScheduling(i *impact) {
	if i.key.Resource != resPods {
		if !i.addStorageUsers() {
			i.add(everything)
		}
		return
	}
	pods := versions[*corev1.Pod](i)
	switch {
	case i.Deleted:
		i.add(everything)
	case len(pods) < 2:
		i.add(untriedPods)
		if i.index().Has(i.key, index.Unscheduled) && !i.index().Has(i.key, index.Untried) {
			i.add(everything)
		}
	case pods[0].Status.NominatedNodeName == "" && pods[1].Spec.NodeName == "" && (pods[1].Status.NominatedNodeName == "" || awaitsVolume(pods[1])),
		awaitsVolume(pods[0]) && pods[0].Status.NominatedNodeName == pods[1].Spec.NodeName:
		i.add(i.key) // no capacity has become free
	case pods[0].Spec.NodeName == "" && pods[1].Spec.NodeName != "" && pods[0].Status.NominatedNodeName == "":
		i.add(untriedPods)
	case pods[0].Spec.NodeName == "", pods[0].Generation != pods[1].Generation, i.Prev.Deleting != i.Object.Deleting,
		finished(pods[0]) != finished(pods[1]), !maps.Equal(pods[0].Labels, pods[1].Labels), resource.RequestsChanged(pods[0], pods[1]):
		i.add(everything)
	}
}

// schedulerSource answers the scheduler's questions from the index.
func (w *world) schedulerSource() *scheduler.Source {
	x, asked, given := w.index(), map[index.Term]bool{}, map[*fsm.Object]bool{}
	// The scheduler keeps the pods that it was given.
	unseen := func(stored iter.Seq[*fsm.Object]) (pods []*corev1.Pod) {
		for o := range stored {
			if o.Key.Resource != resPods || given[o] {
				continue
			}
			if pod, ok := decode[*corev1.Pod](w, o); ok {
				pods, given[o] = append(pods, pod), true
			}
		}
		return pods
	}
	once := func(t index.Term) []*corev1.Pod {
		if asked[t] {
			return nil
		}
		asked[t] = true
		return unseen(x.Find(t))
	}
	return &scheduler.Source{
		Requested: x.Requested, LowestPriority: x.LowestPriority(),
		Namespaces: func() map[string]labels.Set { return w.namespaceLabels() },
		Budgets:    func() []scheduler.Budget { return w.budgets() },
		OnNode:     func(node string) []*corev1.Pod { return once(index.OnNode(node)) },
		Selected: func(namespace string, s labels.Selector) []*corev1.Pod {
			return unseen(x.Select(resPods, namespace, s))
		},
		Related: func(pod *corev1.Pod, hostPorts []int32) []*corev1.Pod {
			pods := unseen(slices.Values(x.Selecting(resPods, pod.Namespace, pod.Labels)))
			if ref := controllerOf(pod); ref != nil {
				pods = append(pods, once(index.OwnedBy(string(ref.UID)))...)
			}
			for _, port := range hostPorts {
				pods = append(pods, once(index.HostPort(port))...)
			}
			return pods
		},
	}
}

// namespaceLabels returns the labels of each namespace.
func (w *world) namespaceLabels() map[string]labels.Set {
	all := map[string]labels.Set{}
	for _, ns := range decodeAll[*corev1.Namespace](w, w.view.List(resNamespaces, "")) {
		all[ns.Name] = ns.Labels
	}
	return all
}

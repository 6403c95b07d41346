package controllers

import (
	"errors"
	"hash/fnv"
	"iter"
	"math/rand/v2"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// newPod makes a pod for its controller. The template is changed: hand over a copy. The
// controllers add labels of their own, and a selector may exclude these. Then the pod would
// not count, and there would be one more in each pass.
func (w *world) newPod(owner object, selector labels.Selector, template *corev1.PodTemplateSpec, name string) (*corev1.Pod, error) {
	if !selector.Matches(labels.Set(template.Labels)) {
		return nil, errors.New("the selector does not match the labels that the pods get")
	}
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: owner.GetNamespace(), Name: name, GenerateName: owner.GetName() + "-",
			Labels: template.Labels, Annotations: template.Annotations, Finalizers: template.Finalizers,
		},
		Spec: template.Spec,
	}
	ownedBy(pod, owner)
	return pod, w.draftPod(pod)
}

// waitingBytes is how much the pods of one owner may take that have no node.
const waitingBytes = 16 << 20

// placesToWait is how many more pods of the template the owner of these may get now. More than
// podBurst that have no node help nobody, and every server would have to keep them.
func placesToWait(template *corev1.PodTemplateSpec, pods iter.Seq[*corev1.Pod]) int {
	left := min(podBurst, max(waitingBytes/(template.Size()+1), 1))
	for pod := range pods {
		if pod.Spec.NodeName == "" {
			left--
		}
	}
	return max(left, 0)
}

// podNames returns a function that draws names for new pods of an owner. They follow from
// the owner's version and the names in use. So if the same decision is proposed twice, the
// second proposal is refused because the names exist, and there are not twice as many pods.
func (w *world) podNames(owner object) (func(base string) string, error) {
	names, err := nameSource(owner, "")
	taken := map[string]bool{}
	return func(base string) string { return w.freePodName(names, owner.GetNamespace(), base, taken) }, err
}

// nameSource returns a random source that follows from the owner's version: the same
// decision gives the same names. Another salt gives other ones.
func nameSource(owner object, salt string) (*rand.Rand, error) {
	revision, err := strconv.ParseUint(owner.GetResourceVersion(), 10, 64)
	if err != nil {
		return nil, describe(owner, err)
	}
	sum := fnv.New64a()
	sum.Write([]byte(owner.GetUID()))
	sum.Write([]byte(salt))
	return rand.New(rand.NewPCG(sum.Sum64(), revision)), nil
}

// freePodName draws a name that no pod has and that is not taken yet, and takes it.
func (w *world) freePodName(names *rand.Rand, namespace, base string, taken map[string]bool) string {
	for {
		name := resource.GenerateName(names, base)
		if !taken[name] && w.view.Get(fsm.Key{Resource: resPods, Namespace: namespace, Name: name}) == nil {
			taken[name] = true
			return name
		}
	}
}

// failedCreate plans the event that says why an owner has no new pods.
func (w *world) failedCreate(owner object, source string, err error) *change {
	return w.trouble(owner, report{source: source, reason: "FailedCreate", message: "Error creating: " + err.Error()})
}

// claim lets an owner adopt the active orphans that match its selector, and release the
// pods that no longer match.
func claim(owner object, selector labels.Selector, owned, orphans []*corev1.Pod) []*change {
	var changes []*change
	for _, pod := range owned {
		if pod.DeletionTimestamp == nil && !selector.Matches(labels.Set(pod.Labels)) {
			released := pod.DeepCopy()
			disowned(released, owner.GetUID())
			changes = append(changes, (&change{}).live(owner).update(pod, released))
		}
	}
	for _, pod := range orphans {
		if active(pod) && selector.Matches(labels.Set(pod.Labels)) {
			adopted := pod.DeepCopy()
			ownedBy(adopted, owner)
			changes = append(changes, (&change{}).live(owner).update(pod, adopted))
		}
	}
	return changes
}

// claimed lists the active pods among the owned ones that the selector matches.
func claimed(owned []*corev1.Pod, selector labels.Selector) []*corev1.Pod {
	var pods []*corev1.Pod
	for _, pod := range owned {
		if active(pod) && selector.Matches(labels.Set(pod.Labels)) {
			pods = append(pods, pod)
		}
	}
	return pods
}

// replaceable is how long a failed pod has to stay, before its owner may delete it and
// make another one in its place. The pod must have existed for as long as its owner had
// when the pod was created, so that the waits double: 1 s, 2 s, 4 s, up to replaceLimit.
// Nothing but the two times has to be remembered, and a pod that has run for a while is
// replaced at once.
func (w *world) replaceable(owner object, pod *corev1.Pod) time.Duration {
	created := w.adjust(pod.CreationTimestamp.Time)
	stay := min(max(created.Sub(w.adjust(owner.GetCreationTimestamp().Time)), replaceBase), replaceLimit)
	return created.Add(stay).Sub(w.now)
}

// podSelector reads the selector of a workload. An empty one would match the pods of all.
func podSelector(s *metav1.LabelSelector) (labels.Selector, error) {
	if s != nil && len(s.MatchLabels) > 0 && len(s.MatchExpressions) == 0 {
		return labels.SelectorFromValidatedSet(s.MatchLabels), nil // most are so; the API has checked them
	}
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err == nil && selector.Empty() {
		err = errors.New("selector is empty")
	}
	return selector, err
}

package admission

import (
	"fmt"
	"slices"
	"strings"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apiserver/pkg/authentication/serviceaccount"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
)

// A webhook runs in pods, so it must not fail the writes that bring pods back. Those recovery
// writes still go to the webhook, which can change or deny them, but they fail open. That includes
// a webhook with a URL, which may be a NodePort or a VIP.

const (
	// recoveryCallSeconds limits one call, and recoveryTimeout all calls of a phase. Both phases
	// must end before the agent's own timeout of 15 s.
	recoveryCallSeconds = 3
	recoveryTimeout     = 5 * time.Second
	// allWebhooks is the scope that is not a namespace; see failOpenScope.
	allWebhooks = "*"
)

// fromNode reports whether an agent makes the request.
func fromNode(r *Request) bool {
	return strings.HasPrefix(r.User.Name, "system:node:") && slices.Contains(r.User.Groups, user.NodesGroup)
}

// detectsClone reports whether an agent changes its Node's boot ID and the condition Copied, and
// nothing else. Like a heartbeat, that skips admission: if the write that objects to a clone were
// late, denied or mutated, two machines would run the same pods.
func detectsClone(r *Request) bool {
	node, _ := r.Object.(*corev1.Node)
	old, _ := r.Old.(*corev1.Node)
	if node == nil || old == nil {
		return false
	}
	reportsStatus := r.Subresource == "status" && fromNode(r)
	sameBoot := node.Status.NodeInfo.BootID == old.Status.NodeInfo.BootID
	if !reportsStatus || sameBoot {
		return false
	}
	rest := func(n *corev1.Node) *corev1.Node {
		n = n.DeepCopy()
		n.TypeMeta, n.ManagedFields, n.Status.NodeInfo.BootID = metav1.TypeMeta{}, nil, ""
		n.Status.Conditions = slices.DeleteFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == "Copied" })
		for i := range n.Status.Conditions {
			n.Status.Conditions[i].LastHeartbeatTime = metav1.Time{}
		}
		return n
	}
	return apiequality.Semantic.DeepEqual(rest(node), rest(old))
}

// reportsOnVolume reports whether an agent updates a PersistentVolume. It may only keep the records of its own
// volumes, and a pod waits for those. That skips admission, so that a rule for manifests cannot stop a database.
func reportsOnVolume(r *Request) bool {
	_, isVolume := r.Object.(*corev1.PersistentVolume)
	return isVolume && r.Operation == Update && fromNode(r)
}

// failOpenScope returns which webhooks cannot fail the request: allWebhooks, those whose Service
// is in the returned namespace, or "" for none.
func (k *call) failOpenScope() (string, error) {
	r := &k.request
	target := r.Object
	if target == nil {
		target = r.Old
	}
	kind := r.Kind.GroupResource()
	pod, _ := target.(*corev1.Pod)
	writesEndpoints := kind == "endpoints" || kind == "endpointslices.discovery.k8s.io"
	updatesService := kind == "services" && r.Operation == Update
	switch {
	case fromNode(r):
		// Joining is a decision, and so is deleting a pod that nobody else has deleted.
		joins := kind == "nodes" && r.Operation == Create
		deletesLivePod := pod != nil && r.Operation == Delete && pod.DeletionTimestamp == nil
		if joins || deletesLivePod {
			return "", nil
		}
		return allWebhooks, nil
	case r.Controller && (r.Subresource == "status" || writesEndpoints || updatesService):
		// Not only of the webhook's own Service: its pods may need a database to become ready.
		return allWebhooks, nil
	case r.Controller && pod != nil:
		if own, err := k.servesWebhook(pod); err != nil || !own {
			return "", err
		}
		return r.Namespace, nil
	case kind == "leases.coordination.k8s.io": // a webhook may serve only after its leader election
		if strings.HasPrefix(r.User.Name, serviceaccount.MakeUsername(r.Namespace, "")) && len(k.webhooks.servicesIn(r.Namespace)) > 0 {
			return r.Namespace, nil
		}
	}
	return "", nil
}

// servesWebhook reports whether the Service of a webhook selects the pod.
func (k *call) servesWebhook(pod *corev1.Pod) (bool, error) {
	r := &k.request
	for _, name := range k.webhooks.servicesIn(r.Namespace) {
		service, found, err := resource.Get[*corev1.Service](k.chain.cfg.Decoder, r.View, "services", r.Namespace, name)
		if err != nil {
			return false, err
		}
		if found && len(service.Spec.Selector) > 0 && labels.SelectorFromValidatedSet(service.Spec.Selector).Matches(labels.Set(pod.Labels)) {
			return true, nil
		}
	}
	return false, nil
}

// withDeadlockRemedy explains a write that a webhook in this namespace needs, and that has failed
// on a webhook elsewhere. That one must not fail open: whoever can create workloads in this
// namespace would get past its policy whenever it is down. An earlier verdict on the same pod
// template is no substitute, because the webhook's rules may have changed and its mutations are lost.
func withDeadlockRemedy(err error, namespace string) error {
	status := asStatus(err).(*apierrors.StatusError)
	if strings.Contains(status.ErrStatus.Message, "failed calling webhook") {
		status.ErrStatus.Message += fmt.Sprintf("; a webhook in namespace %[1]s may need this write: if the two wait for each other, exclude namespace %[1]s in the failed webhook's namespaceSelector", namespace)
	}
	return status
}

func (w *webhooks) servicesIn(namespace string) (names []string) {
	for _, h := range w.hooks {
		if s := h.GetClientConfig().Service; s != nil && s.Namespace == namespace {
			names = append(names, s.Name)
		}
	}
	return names
}

// failingOpen returns a copy in which the webhooks of a scope have the failurePolicy Ignore and a
// short timeout.
func (w *webhooks) failingOpen(scope string) *webhooks {
	if known, ok := w.variants.Load(scope); ok {
		return known.(*webhooks)
	}
	relax := func(client registration.WebhookClientConfig, policy **registration.FailurePolicyType, seconds **int32) {
		runsInScope := client.Service != nil && client.Service.Namespace == scope
		if scope == allWebhooks || runsInScope {
			*policy, *seconds = ptr.To(registration.Ignore), ptr.To(min(ptr.Deref(*seconds, recoveryCallSeconds), recoveryCallSeconds))
		}
	}
	variant := &webhooks{mutating: w.mutating}
	for _, stored := range w.configurations {
		switch c := stored.DeepCopyObject().(type) {
		case *registration.MutatingWebhookConfiguration:
			for i := range c.Webhooks {
				relax(c.Webhooks[i].ClientConfig, &c.Webhooks[i].FailurePolicy, &c.Webhooks[i].TimeoutSeconds)
			}
			variant.add(c, mutatingAccessors(c))
		case *registration.ValidatingWebhookConfiguration:
			for i := range c.Webhooks {
				relax(c.Webhooks[i].ClientConfig, &c.Webhooks[i].FailurePolicy, &c.Webhooks[i].TimeoutSeconds)
			}
			variant.add(c, validatingAccessors(c))
		}
	}
	known, _ := w.variants.LoadOrStore(scope, variant)
	return known.(*webhooks)
}

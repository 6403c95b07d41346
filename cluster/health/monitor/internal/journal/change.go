package journal

import (
	"bytes"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire/operation"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/fsm"
)

const namespaces, claims, nodes, pods = "namespaces", "persistentvolumeclaims", "nodes", "pods"

var (
	// policies are the cluster-wide resources that can break an application.
	policies = []string{
		"mutatingwebhookconfigurations.admissionregistration.k8s.io",
		"validatingwebhookconfigurations.admissionregistration.k8s.io",
		"mutatingadmissionpolicies.admissionregistration.k8s.io",
		"mutatingadmissionpolicybindings.admissionregistration.k8s.io",
		"validatingadmissionpolicies.admissionregistration.k8s.io",
		"validatingadmissionpolicybindings.admissionregistration.k8s.io",
		"clusterroles.rbac.authorization.k8s.io", "clusterrolebindings.rbac.authorization.k8s.io",
		"ingressclasses.networking.k8s.io", "gatewayclasses.gateway.networking.k8s.io",
		"storageclasses.storage.k8s.io", "priorityclasses.scheduling.k8s.io", "runtimeclasses.node.k8s.io",
	}
	// noise configures nothing.
	noise = []string{
		"events", "leases.coordination.k8s.io", "controllerrevisions.apps", "csistoragecapacities.storage.k8s.io",
	}
	// derived objects follow their owner, if they have one. A Secret that an operator renews is news, and is not here.
	derived = []string{pods, "replicasets.apps", "jobs.batch", "endpointslices.discovery.k8s.io", claims}
)

// pageOf returns the namespace whose applications may feel an object, or "" for all.
func pageOf(key fsm.Key) (namespace string, matters bool) {
	switch {
	case key.Resource == namespaces:
		return key.Name, true
	case key.Resource == nodes:
		return findings.NodeChanges, true
	case key.Namespace == "":
		return "", slices.Contains(policies, key.Resource)
	}
	return key.Namespace, !key.Internal() && !slices.Contains(noise, key.Resource)
}

type object interface {
	runtime.Object
	metav1.Object
}

func decode(stored *fsm.Object) (object, error) {
	decoded, err := resource.Decode(stored)
	if err != nil {
		return nil, err
	}
	return decoded.(object), nil
}

// isNews decides without decoding the object, because most events are the statuses of pods.
func isNews(e fsm.Event) (bool, error) {
	key := e.Object.Key
	switch {
	case key.Resource == claims && (e.Deleted || e.Object.Deleting):
		// A pod keeps a deleted claim until its own end, which may come much later. Only then is the data gone.
		return e.Deleted || e.Prev == nil || !e.Prev.Deleting, nil
	case e.Prev != nil && e.Prev.Deleting: // its deletion is listed from its beginning
		return false, nil
	case key.Resource == nodes:
		return e.Prev != nil || e.Deleted, nil
	case !slices.Contains(derived, key.Resource):
		return true, nil
	}
	owned, err := resource.HasOwners(e.Object)
	if err != nil || !owned {
		return err == nil, err
	}
	if key.Resource != pods || e.Prev == nil || e.Deleted {
		return false, nil
	}
	same, err := resource.SameLabels(e.Prev, e.Object) // Services and network policies select pods by those
	return !same && err == nil, err
}

// changeOf returns nil for a status, and for the work of a controller.
func changeOf(e fsm.Event) (*findings.Lead, error) {
	key := e.Object.Key
	if news, err := isNews(e); !news {
		return nil, err
	}
	now, err := decode(e.Object)
	if err != nil || isBookkeeping(now) {
		return nil, err
	}
	kind, _, err := resource.Open(e.Object.Data)
	if err != nil {
		return nil, err
	}
	if key.Resource == claims {
		kind.Kind = "pvc" // as in findings
	}
	subject := path.Join(strings.ToLower(kind.Kind), key.Namespace, key.Name)
	change := &findings.Lead{Subject: subject, Resource: key.Resource, Namespace: key.Namespace}
	switch {
	case e.Deleted, e.Object.Deleting:
		change.Action, change.Before = findings.Deleted, checksumsOf(now)
		return change, nil
	case e.Prev == nil && !isManaged(now, ""):
		return nil, nil
	case e.Prev == nil:
		change.Action, change.By = findings.Created, managerOf(nil, now.GetManagedFields())
	default:
		before, err := decode(e.Prev)
		if err != nil || isBinding(before, now) {
			return nil, err
		}
		change.Before = checksumsOf(before)
		change.Action, change.By = findings.Edited, managerOf(before.GetManagedFields(), now.GetManagedFields())
		if change.Fields, change.MoreFields, err = changedFields(before, now); len(change.Fields) == 0 {
			return nil, err
		}
	}
	change.After = checksumsOf(now)
	return change, nil
}

// isBinding reports whether a pod has got its node, and with it that node's topology labels.
func isBinding(before, now object) bool {
	old, isPod := before.(*corev1.Pod)
	return isPod && old.Spec.NodeName != now.(*corev1.Pod).Spec.NodeName
}

// checksumsOf is nil unless pods can read the object into variables.
func checksumsOf(o object) *findings.Checksums {
	switch o := o.(type) {
	case *corev1.Secret:
		return findings.ChecksumsOf(o.Data)
	case *corev1.ConfigMap:
		return findings.ChecksumsOf(o.Data)
	}
	return nil
}

// isBookkeeping recognizes what controllers, Helm and drills write.
func isBookkeeping(o object) bool {
	switch o := o.(type) {
	case *corev1.Secret:
		return o.Type == "helm.sh/release.v1"
	case *discoveryv1.EndpointSlice:
		return !isManaged(o, "")
	case *corev1.PersistentVolumeClaim:
		if owner := metav1.GetControllerOfNoCopy(o); owner != nil && owner.Kind == "Pod" { // an ephemeral volume
			return true
		}
	}
	labels := o.GetLabels()
	return labels["endpoints.kubernetes.io/managed-by"] != "" || labels[operation.LabelDrill] != ""
}

// isManaged reports whether a client of the API has set a field with that name, or any field for "".
func isManaged(o object, field string) bool {
	return slices.ContainsFunc(o.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool {
		if e.Manager == resource.ControllerManager || e.Subresource == "status" || e.FieldsV1 == nil {
			return false
		}
		return field == "" || bytes.Contains(e.FieldsV1.GetRawBytes(), []byte(`"f:`+field+`"`))
	})
}

// managerOf returns the one field manager whose entry is new or has a later date, or "". The entry of a manager that
// has only removed fields, or has written twice within a second, does not show that.
func managerOf(before, now []metav1.ManagedFieldsEntry) (manager string) {
	for _, entry := range now {
		isOld := slices.ContainsFunc(before, func(old metav1.ManagedFieldsEntry) bool {
			sameWriter := old.Manager == entry.Manager && old.Operation == entry.Operation && old.Subresource == entry.Subresource
			return sameWriter && old.Time.Equal(entry.Time)
		})
		if isOld || entry.Subresource == "status" || entry.Manager == beforeFirstApply {
			continue
		}
		if manager != "" && manager != entry.Manager {
			return ""
		}
		manager = entry.Manager
	}
	return manager
}

// beforeFirstApply is the manager that the API gives to the fields of an object that had no managers.
const beforeFirstApply = "before-first-apply"

// departureOf is zero unless the event removes a controller's pod from its node.
func departureOf(e fsm.Event) (departure, error) {
	if !e.Deleted || e.Object.Key.Resource != pods {
		return departure{}, nil
	}
	decoded, err := decode(e.Object)
	pod, isPod := decoded.(*corev1.Pod)
	if !isPod {
		return departure{}, err
	}
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind == "Job" {
		return departure{}, nil
	}
	return departure{owner.UID, pod.Spec.NodeName}, nil
}

package backupcontent

import (
	"reflect"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// selfChanging are the resources that a restore or the cluster changes without a user.
var selfChanging = []string{
	"nodes", "pods", "events", "endpoints", "endpointslices", "leases", "persistentvolumes", "persistentvolumeclaims", "csinodes",
	"volumeattachments", "csistoragecapacities", "ipaddresses", "servicecidrs", "certificatesigningrequests",
}

// Changes returns the objects that a user may have created, changed or deleted between two states of a cluster. It
// ignores metadata, statuses, objects with a controller, and the namespace kube-system.
func Changes(before, after *fsm.View) (keys []fsm.Key) {
	for old := range before.All() {
		now := after.Get(old.Key)
		isUntouched := now != nil && now.UID == old.UID && now.Modified == old.Modified
		if !isUntouched && !reflect.DeepEqual(usersPart(old), usersPart(now)) {
			keys = append(keys, old.Key)
		}
	}
	for now := range after.All() {
		if before.Get(now.Key) == nil && usersPart(now) != nil {
			keys = append(keys, now.Key)
		}
	}
	return keys
}

// usersPart returns the fields of an object that a user sets, or nil if there are none.
func usersPart(o *fsm.Object) any {
	if o == nil || o.Key.Internal() || o.Key.Namespace == metav1.NamespaceSystem {
		return nil
	}
	if plural, _, _ := strings.Cut(o.Key.Resource, "."); slices.Contains(selfChanging, plural) {
		return nil
	}
	obj, err := resource.Decode(o)
	if err != nil {
		return o.Data // its bytes can still be compared
	}
	if meta, ok := obj.(metav1.Object); ok && metav1.GetControllerOfNoCopy(meta) != nil {
		return nil
	}
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(obj)
	if err != nil {
		return o.Data
	}
	delete(fields, "metadata")
	delete(fields, "status")
	return fields
}

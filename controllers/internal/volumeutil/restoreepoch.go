package volumeutil

import (
	"strconv"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// IsConfirmed reports whether an object is known not to be an outdated one from a backup.
func IsConfirmed(w *plan.World, obj metav1.Object) bool {
	return IsCurrentEpoch(w, obj.GetAnnotations()[wire.AnnotationRestoreEpoch])
}

// hasCurrentStatus reports whether a Node's status is known not to be from a backup.
//
// The confirmation annotates kube-system and the Nodes that exist, and nobody is asked to confirm a later Node.
// Revisions prove that a Node is such a later one. Its creation time would not, because clocks can be wrong.
func hasCurrentStatus(w *plan.World, node *corev1.Node) bool {
	if IsConfirmed(w, node) {
		return true
	}
	storedSystem := w.View.Get(fsm.Key{Resource: res.Namespaces, Name: metav1.NamespaceSystem})
	system, found := plan.Decode[*corev1.Namespace](w, storedSystem)
	if !found || !IsConfirmed(w, system) {
		return false
	}
	storedNode := w.View.Get(plan.KeyOf(node))
	return storedNode != nil && storedNode.Created > storedSystem.Modified
}

// IsCurrentEpoch reports whether no restore has followed the given restore epoch.
func IsCurrentEpoch(w *plan.World, epoch string) bool {
	return w.View.Epoch() == 0 || epoch == strconv.FormatUint(w.View.Epoch(), 10)
}

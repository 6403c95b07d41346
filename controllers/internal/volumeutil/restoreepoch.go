package volumeutil

import (
	"strconv"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// IsConfirmed reports whether an object is known not to be an outdated one from a backup.
func IsConfirmed(w *plan.World, obj metav1.Object) bool {
	return IsCurrentEpoch(w, obj.GetAnnotations()[wire.AnnotationRestoreEpoch])
}

// IsCurrentEpoch reports whether no restore has followed the given restore epoch.
func IsCurrentEpoch(w *plan.World, epoch string) bool {
	return w.View.Epoch() == 0 || epoch == strconv.FormatUint(w.View.Epoch(), 10)
}

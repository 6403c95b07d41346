package doctor

import (
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// lacksDiagnosis reports whether a machine's release has no route for a diagnosis. A server responds with 404 for
// itself, and with 503 for an agent.
func lacksDiagnosis(err error) bool {
	return apierrors.IsNotFound(err) || apierrors.HasStatusCause(err, metav1.CauseType(wire.CauseUnsupported))
}

// isRevoked reports whether a server has refused the kubeconfig as revoked.
func isRevoked(err error) bool {
	return wire.CauseOf(err) == wire.CauseRevoked
}

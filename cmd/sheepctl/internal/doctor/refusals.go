package doctor

import (
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// lacksDiagnosis reports whether a machine's release has no route for a diagnosis. A server responds with 404 for
// itself, and with 503 for an agent.
func lacksDiagnosis(err error) bool {
	if apierrors.IsNotFound(err) || apierrors.HasStatusCause(err, metav1.CauseType(wire.CauseUnsupported)) {
		return true
	}
	return releasedServerSaysOlderAgent(err)
}

// releasedServerSaysOlderAgent knows the words of the releases up to 0.9, which state no cause.
func releasedServerSaysOlderAgent(err error) bool {
	return apierrors.IsServiceUnavailable(err) && strings.Contains(err.Error(), "has an earlier version")
}

// isRevoked reports whether a server has refused the kubeconfig as revoked.
func isRevoked(err error) bool {
	return wire.CauseOf(err) == wire.CauseRevoked || releasedServerSaysRevoked(err)
}

// releasedServerSaysRevoked knows the words of the releases up to 0.9, which state no cause.
func releasedServerSaysRevoked(err error) bool {
	return strings.Contains(err.Error(), "this kubeconfig was revoked by `sheepctl cluster rotate-admin`")
}

package authz

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podsecurity "k8s.io/pod-security-admission/api"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/wire/access"
)

// checkPodSecurityLock enforces access.AnnotationPodSecurityLock. It applies to every user, because
// the holder of a grant can pass its permissions on to a service account.
func (a *Authorizer) checkPodSecurityLock(id authn.Identity, info request.Info, old, next *corev1.Namespace) error {
	locked := func(n *corev1.Namespace) bool {
		return metav1.HasAnnotation(n.ObjectMeta, access.AnnotationPodSecurityLock)
	}
	kept := func(label string) bool { return old.Labels[label] == next.Labels[label] }
	keepsLockAndLevel := locked(next) && kept(podsecurity.EnforceLevelLabel) && kept(podsecurity.EnforceVersionLabel)
	if !locked(old) || keepsLockAndLevel {
		return nil
	}
	clusterWide, err := a.rbac.In("")
	if err != nil {
		return apierrors.NewInternalError(fmt.Errorf("authorise: %w", err))
	}
	_, attributes := info.RBACAttributes()
	if clusterWide.Allows(id.RBACUser(), attributes) {
		return nil
	}
	return Forbidden(id, info, "the namespace's Pod Security level is locked by the annotation "+access.AnnotationPodSecurityLock+"; ask a cluster administrator")
}

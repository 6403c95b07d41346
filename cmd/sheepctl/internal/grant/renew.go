package grant

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire/access"
)

// renew lets a grant last for the request's lifetime from now. Its bindings stay, so its earlier kubeconfigs work until
// their own expiry, and one revocation ends them all. undo restores the former lifetime.
func (m *Manager) renew(ctx context.Context, r Request, old *rbacv1.ClusterRoleBinding, now time.Time) (
	renewed *rbacv1.ClusterRoleBinding, undo undo, err error,
) {
	renewed, err = m.annotate(ctx, old, map[string]any{
		access.AnnotationLifetime: r.Lifetime.String(), access.AnnotationRenewed: now.UTC().Format(time.RFC3339),
	})
	undo = func(ctx context.Context) error {
		former := map[string]any{access.AnnotationLifetime: old.Annotations[access.AnnotationLifetime], access.AnnotationRenewed: nil}
		if date, was := old.Annotations[access.AnnotationRenewed]; was {
			former[access.AnnotationRenewed] = date
		}
		if _, err := m.annotate(ctx, renewed, former); err != nil {
			return fmt.Errorf("the grant is listed with an expiry that no kubeconfig has; repeat the command: %w", err)
		}
		return nil
	}
	return renewed, undo, err
}

// clusterTime returns the date that a new grant would get, because this machine's clock may be wrong.
func (m *Manager) clusterTime(ctx context.Context, like *rbacv1.ClusterRoleBinding) (time.Time, error) {
	probe := &rbacv1.ClusterRoleBinding{ObjectMeta: metav1.ObjectMeta{GenerateName: "renewal-"}, RoleRef: like.RoleRef}
	probe, err := m.Client.RbacV1().ClusterRoleBindings().Create(ctx, probe, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil {
		return time.Time{}, fmt.Errorf("ask for the cluster's time: %w", err)
	}
	return probe.CreationTimestamp.Time, nil
}

// annotate fails if the grant has changed since it was read.
func (m *Manager) annotate(ctx context.Context, grant *rbacv1.ClusterRoleBinding, values map[string]any) (
	*rbacv1.ClusterRoleBinding, error,
) {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"resourceVersion": grant.ResourceVersion, "annotations": values}})
	if err != nil {
		return nil, err
	}
	patched, err := m.Client.RbacV1().ClusterRoleBindings().Patch(ctx, grant.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	if apierrors.IsConflict(err) {
		return nil, errors.New("the grant was changed meanwhile: repeat the command")
	}
	return patched, err
}

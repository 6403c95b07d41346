package drill

import (
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	volume "github.com/shepherd-project/shepherd/api/replica"
)

// replicatedVolumes returns the records of bound claims, by NAMESPACE/NAME. Roles of earlier releases
// may not list them, and their clusters have none.
func (r *run) replicatedVolumes(ctx context.Context) (records map[string]volume.Record, err error) {
	var list *corev1.PersistentVolumeList
	err = retry(ctx, func(ctx context.Context) (err error) {
		list, err = r.api.PersistentVolumes().List(ctx, metav1.ListOptions{})
		return err
	})
	if apierrors.IsForbidden(err) || apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	records = map[string]volume.Record{}
	for i := range list.Items {
		if v := &list.Items[i]; volume.Is(v) && v.Status.Phase == corev1.VolumeBound {
			if records[volume.ClaimOf(v)], err = volume.Of(v); err != nil {
				return nil, err
			}
		}
	}
	return records, nil
}

// volumesRedundant fails while a replicated volume has one copy. With a node, only if that has the copy.
func (r *run) volumesRedundant(ctx context.Context, node string) error {
	records, err := r.replicatedVolumes(ctx)
	for _, claim := range slices.Sorted(maps.Keys(records)) {
		if record := records[claim]; node == "" && !record.Redundant() || record.Needs(node) {
			return fmt.Errorf("claim %s does not have two up-to-date copies yet: see `sheepctl volume list`", claim)
		}
	}
	return err
}

// followsVolume returns a match for the pods that had to leave the victim, because their volume has.
func (r *run) followsVolume(ctx context.Context) (func(*corev1.Pod) bool, error) {
	records, err := r.replicatedVolumes(ctx)
	return func(pod *corev1.Pod) bool {
		return r.losesMachine() && pod.Spec.NodeName == r.Node && slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
			if v.PersistentVolumeClaim == nil {
				return false
			}
			record, found := records[pod.Namespace+"/"+v.PersistentVolumeClaim.ClaimName]
			return found && record.Primary != r.Node
		})
	}, err
}

package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// releaseVolumes lets CSI volumes move. Once the Node is deleted, nothing could say any more that
// its machine has stopped writing to them.
func releaseVolumes(ctx context.Context, r *run, node string) error {
	outOfService := corev1.Taint{Key: corev1.TaintNodeOutOfService, Value: "nodeshutdown", Effect: corev1.TaintEffectNoExecute}
	return r.await(ctx, r.Timeout, 1, func() error {
		held, err := heldVolumes(ctx, r, node)
		if err != nil || len(held) == 0 {
			return err
		}
		r.sayOnce("declaring node %s out of service, so that its CSI volumes can move", node)
		if err := r.patchNode(ctx, node, succession.Role{Taints: []corev1.Taint{outOfService}}.Patch); err != nil {
			return err
		}
		return fmt.Errorf("node %s still holds the volumes %s; see `sheepctl doctor`", node, some(held))
	})
}

// heldVolumes lists the CSI volumes that are attached to the node, or claimed by its pods.
func heldVolumes(ctx context.Context, r *run, node string) (held []string, err error) {
	volumes, err := listOf[corev1.PersistentVolume](ctx, r.first(), volumesPath)
	if err != nil || !slices.ContainsFunc(volumes, func(v corev1.PersistentVolume) bool { return v.Spec.CSI != nil }) {
		return nil, err
	}
	pods, errPods := r.pods(ctx)
	pods = slices.DeleteFunc(pods, func(p corev1.Pod) bool { return p.Spec.NodeName != node })
	attachments, err := listOf[storagev1.VolumeAttachment](ctx, r.first(), "/apis/storage.k8s.io/v1/volumeattachments")
	for _, v := range volumes {
		attached := slices.ContainsFunc(attachments, func(a storagev1.VolumeAttachment) bool {
			name := a.Spec.Source.PersistentVolumeName
			return a.Spec.NodeName == node && a.DeletionTimestamp == nil && name != nil && *name == v.Name
		})
		if v.Spec.CSI != nil && (attached || slices.ContainsFunc(pods, func(p corev1.Pod) bool { return claims(p, v) && !staysOutOfService(p) })) {
			held = append(held, v.Name)
		}
	}
	return held, errors.Join(errPods, err)
}

func staysOutOfService(pod corev1.Pod) bool {
	return pod.DeletionTimestamp == nil && slices.ContainsFunc(pod.Spec.Tolerations, func(t corev1.Toleration) bool {
		return (t.Key == "" || t.Key == corev1.TaintNodeOutOfService) && t.Effect != corev1.TaintEffectNoSchedule && t.TolerationSeconds == nil
	})
}

// deleteNode waits until the Node is gone. A machine that has joined again under its name does not count.
func deleteNode(ctx context.Context, r *run, old *corev1.Node) error {
	r.say("deleting node %s", old.Name)
	return r.await(ctx, r.Timeout, 1, func() error {
		errDelete := r.first().remove(ctx, nodesPath+"/"+old.Name)
		node, err := r.readNode(ctx, old.Name)
		if err == nil && node.UID == old.UID {
			return cmp.Or(errDelete, fmt.Errorf("node %s still has the finalizers %v", old.Name, node.Finalizers))
		}
		return unlessAbsent(err)
	})
}

package volume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// mountLocal gives a pod the directory of a volume, and holds the directory to its size.
func (m *Manager) mountLocal(ctx context.Context, r *request) error {
	volume := r.persistent
	path, err := m.local.Path(volume)
	if err != nil {
		return err
	}
	if err := m.checkNotHeld(r); err != nil {
		return err
	}
	found, err := m.local.settle(ctx, volume, r)
	if err != nil {
		return err
	}
	if found.problem != nil {
		return fmt.Errorf("%w. `sheepctl doctor` says how to go on", found.problem)
	}
	if r.claim != nil {
		m.local.labelOrigin(volume.Name, r.claim)
	}
	if err := m.local.limit(ctx, r, path); err != nil {
		return err
	}
	if err := m.bindDirectory(ctx, r, path); err != nil {
		return err
	}
	mounted, err := os.Stat(r.path)
	if err == nil && isMount(r.path) && !os.SameFile(mounted, found.info) { // a late disk was mounted meanwhile
		err = fmt.Errorf("the directory of volume %s was replaced while it was being mounted", volume.Name)
	}
	if err != nil {
		return errors.Join(err, unmountBelow(r.path))
	}
	return nil
}

// SharesLocal reports whether a pod needs a local or a replicated volume that another pod has mounted.
func (m *Manager) SharesLocal(ctx context.Context, pod *corev1.Pod, otherUID string) (bool, error) {
	used := m.cfg.Replicas.UsedBy(otherUID)
	for _, use := range m.local.localUses(otherUID) {
		used = append(used, use.volume)
	}
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if len(used) == 0 || v.PersistentVolumeClaim == nil {
			continue
		}
		_, needed, err := m.volumeOf(ctx, pod, v)
		if err != nil {
			return false, err
		}
		if slices.Contains(used, needed.Name) {
			return true, nil
		}
	}
	return false, nil
}

// dropStaleUse removes a stopped pod's mount of a directory that is no longer the volume, or was sealed for a
// shutdown. It reports whether it did.
func (m *Manager) dropStaleUse(pod *corev1.Pod, mount string) (bool, error) {
	use, found := useAt(mount)
	if !found {
		return false, nil
	}
	if isSameDir(mount, filepath.Join(m.cfg.LocalDir, use.volume)) {
		if sealed, err := m.local.isSealed(use); err != nil || !sealed {
			return false, err
		}
	}
	if err := m.local.endUse(use); err != nil {
		return false, err
	}
	if err := m.Revoke(string(pod.UID), use.volume, []string{filepath.Base(mount)}); err != nil {
		return false, errors.Join(err, use.record()) // the next attempt must find the mount again
	}
	return true, nil
}

// CheckRunning fails if the directory of one of the pod's local volumes was deleted. The pod must stop,
// because whatever it writes to its open files is lost.
func (m *Manager) CheckRunning(pod *corev1.Pod) error {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if ClaimName(pod, v) == "" {
			continue
		}
		if use, found := useAt(m.path(pod, v)); found && isDeleted(use.mount) {
			return fmt.Errorf("the directory of volume %s was deleted", use.volume)
		}
	}
	return nil
}

package volume

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/volume/csi"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// driver provides one kind of storage.
type driver interface {
	// mount mounts the volume at r.path: a directory, or a device for a raw block volume.
	mount(ctx context.Context, r *request) error
}

// request is one volume of one pod.
type request struct {
	pod        *corev1.Pod
	volume     *corev1.Volume
	persistent *corev1.PersistentVolume      // nil for an inline volume
	claim      *corev1.PersistentVolumeClaim // likewise
	path       string
	info       Info
}

func (r *request) block() bool { return r.persistent != nil && isBlock(r.persistent) }

func isBlock(v *corev1.PersistentVolume) bool {
	return ptr.Deref(v.Spec.VolumeMode, "") == corev1.PersistentVolumeBlock
}

// mounted gives the pod its own mount of a volume at path. The mount stays while the agent is
// down, and is removed with the pod.
func (m *Manager) mounted(ctx context.Context, pod *corev1.Pod, v *corev1.Volume, path string, info Info) error {
	done, err := isMountPoint(path)
	_, isCSI := m.csiUse(pod, v.Name)
	if isCSI {
		m.metrics.resolved(pod, v, pluginCSI)
	}
	if done && info.Running {
		return m.checkResponds(ctx, path)
	}
	if done && isCSI {
		// It may have been detached since: a new sandbox gets a verified mount.
		done, err = false, m.unbind(string(pod.UID), v.Name)
	}
	if done {
		var dropped bool
		dropped, err = m.dropStaleUse(pod, path)
		done = !dropped
	}
	if err != nil || done {
		return err
	}
	if err := os.Remove(useLink(path)); err != nil && !isAbsent(err) { // the claim may have another volume by now
		return err
	}
	r := &request{pod: pod, volume: v, path: path, info: info}
	var source corev1.PersistentVolumeSource
	if ClaimName(pod, v) != "" {
		if r.claim, r.persistent, err = m.volumeOf(ctx, pod, v); err != nil {
			return err
		}
		if err := checkNode(r); err != nil {
			return err
		}
		source = r.persistent.Spec.PersistentVolumeSource
		m.metrics.resolved(pod, v, pluginOf(v, source))
	}
	if err := checkMode(r); err != nil {
		return err
	}
	var d driver
	isExternal := v.CSI != nil || source.CSI != nil || v.NFS != nil || source.NFS != nil
	switch {
	case isExternal && m.cfg.Rehearsal:
		return fmt.Errorf("%w: a rehearsal mounts no CSI or NFS volume, because the original cluster may use it", ErrUnsupported)
	case v.CSI != nil, source.CSI != nil:
		d = csiDriver{m}
	case v.NFS != nil, source.NFS != nil:
		d = nfsDriver{m}
	case replica.Is(r.persistent):
		d = replicatedDriver{m}
	case source.Local != nil, source.HostPath != nil:
		d = localDriver{m}
	default:
		return fmt.Errorf("%w: volume %s must be csi, local, hostPath or nfs", ErrUnsupported, r.persistent.Name)
	}
	return d.mount(ctx, r)
}

type nfsDriver struct{ *Manager }

func (d nfsDriver) mount(ctx context.Context, r *request) error {
	if r.persistent == nil {
		return d.mountNFS(ctx, r.volume.NFS, nil, r.path)
	}
	return d.mountNFS(ctx, r.persistent.Spec.NFS, r.persistent.Spec.MountOptions, r.path)
}

type localDriver struct{ *Manager }

func (d localDriver) mount(ctx context.Context, r *request) error {
	s := &r.persistent.Spec
	if s.HostPath != nil {
		if len(s.MountOptions) > 0 {
			return fmt.Errorf("%w: volume %s is a hostPath: remove its mountOptions, or use a local volume", ErrUnsupported, r.persistent.Name)
		}
		if err := d.prepareHostPath(ctx, s.HostPath); err != nil {
			return err
		}
		return d.patiently(r.path, remoteLimit, func() error { return bind(s.HostPath.Path, r.path) })
	}
	source := s.Local.Path
	if r.block() {
		if st, err := d.Stat(ctx, source); err != nil {
			return err
		} else if !filepath.IsAbs(source) || st.Mode().Type() != fs.ModeDevice {
			return fmt.Errorf("%w: volume %s has volumeMode Block, but %s is not a block device", ErrInvalid, r.persistent.Name, source)
		}
		return bind(source, r.path)
	}
	if !filepath.IsAbs(source) {
		if r.persistent.Annotations[replica.AnnotationConvert] != "" {
			return fmt.Errorf("volume %s is being copied into a replicated volume: delete the pod, so that its successor gets that one", r.persistent.Name)
		}
		if volumemove.WaitOf(r.persistent).Has(volumemove.WaitUncompared) {
			return fmt.Errorf("volume %s waits, because %w. If that command has ended, repeat it. To use this copy although "+
				"another may be newer, run `%s`", r.persistent.Name, ErrUncompared, volumemove.SkipComparisonCommand(r.persistent.Name))
		}
		return d.mountLocal(ctx, r)
	}
	if err := d.checkResponds(ctx, source); err != nil {
		return err
	}
	return d.bindDirectory(ctx, r, source)
}

// bindDirectory gives a directory of the node to the pod.
func (m *Manager) bindDirectory(ctx context.Context, r *request, source string) error {
	if err := m.applyLocalFSGroup(ctx, r, source); err != nil {
		return err
	}
	if err := bind(source, r.path); err != nil {
		return err
	}
	return applyMountOptions(r.path, r.persistent.Spec.MountOptions)
}

// ApplyFSGroup gives the files below path to the pod's fsGroup, if it has one. policy applies if
// the pod has no fsGroupChangePolicy.
func ApplyFSGroup(ctx context.Context, pod *corev1.Pod, path string, policy corev1.PodFSGroupChangePolicy) error {
	gid := fsGroup(pod)
	if gid == nil {
		return nil
	}
	policy = ptr.Deref(pod.Spec.SecurityContext.FSGroupChangePolicy, policy)
	if err := giveToGroup(ctx, path, int(*gid), policy == corev1.FSGroupChangeAlways); isRefusal(err) {
		return fmt.Errorf("fsGroup %d: %w: %s; if the pod cannot use them, set their permissions in the storage system",
			*gid, csi.ErrPartialFSGroup, strings.ToValidUTF8(err.Error(), "?"))
	} else if err != nil {
		return fmt.Errorf("apply fsGroup %d: %w", *gid, err)
	}
	return nil
}

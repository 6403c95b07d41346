package nsrestore

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	volumeclient "github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// fillAttempts is how many failures of a fill the command waits for. The servers go on afterwards.
const fillAttempts = 2

// Volumes are the servers' routes for volume backups.
type Volumes interface {
	Catalog(ctx context.Context) ([]volumebackup.Backup, error)
	Restore(ctx context.Context, req volumebackup.RestoreRequest) (volumebackup.Restore, error)
	Status(ctx context.Context) (volumebackup.Status, error)
}

// readCatalog reads the namespace's backups of volumes.
func (r *Restore) readCatalog(ctx context.Context) error {
	catalog, err := r.Volumes.Catalog(ctx)
	if err != nil {
		return fmt.Errorf("list the backups of volumes: %w", err)
	}
	r.now.catalog = slices.DeleteFunc(catalog, func(b volumebackup.Backup) bool {
		return b.Cluster != r.saved.header.ClusterID || b.Namespace != r.Namespace
	})
	if r.saved.identify == nil {
		return nil
	}
	if err := r.saved.identify(r.now.catalog); err != nil {
		return fmt.Errorf("read %s: %w", r.saved, err)
	}
	return nil
}

func (r *Restore) readVolumes(ctx context.Context) error {
	list, err := r.Core.PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	r.now.volumes = map[string]*corev1.PersistentVolume{}
	for _, v := range list.Items {
		r.now.volumes[v.Name] = &v
	}
	nodes, err := r.Core.Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	if r.now.epoch, err = pending.Epoch(nodes); err != nil {
		return err
	}
	r.now.nodes = map[string]*corev1.Node{}
	for _, node := range nodes.Items {
		r.now.nodes[node.Name] = &node
	}
	if slices.ContainsFunc(r.saved.objects, func(o *object) bool { return o.resource == claims }) {
		r.now.copies = r.agents().CopiesOnAll(ctx, nodes.Items)
	}
	return nil
}

func (r *Restore) agents() volumeclient.Agents { return (&volumeclient.Client{API: r.Core}).Agents() }

// checkUnused fails if a pod uses a claim that is to get another volume.
func (r *Restore) checkUnused(ctx context.Context) error {
	for _, s := range r.steps {
		if s.data == nil || s.action != overwrite {
			continue
		}
		if err := volumeclient.CheckUnused(ctx, r.Core, r.Namespace, s.GetName()); err != nil {
			return err
		}
	}
	return nil
}

// writeClaim can be repeated after each of its requests.
func (r *Restore) writeClaim(ctx context.Context, s *step) error {
	d := s.data
	origin := originOf(s.object)
	if d.fill != nil {
		begun, err := r.Volumes.Restore(ctx, *d.fill)
		if err != nil {
			return err
		}
		d.volume, origin = begun.Volume, d.fill.Snapshot
		if begun.Retained != "" {
			fmt.Fprintf(r.Out, "%s leaves its present data in volume %s\n", s, begun.Retained)
		}
	}
	if s.action == create {
		manifest := manifestOf(claims, s.Unstructured)
		annotate(manifest, volumebackup.AnnotationRestoredFrom, origin)
		if err := unstructured.SetNestedField(manifest.Object, d.volume, "spec", "volumeName"); err != nil {
			return err
		}
		if replica.Is(d.retained) { // a conversion since the backup has changed the class
			class := d.retained.Spec.StorageClassName
			if err := unstructured.SetNestedField(manifest.Object, class, "spec", "storageClassName"); err != nil {
				return err
			}
		}
		if err := r.write(ctx, s, manifest); err != nil {
			return err
		}
	}
	switch {
	case d.placeholder != nil:
		_, err := r.Core.PersistentVolumes().Create(ctx, d.placeholder, metav1.CreateOptions{})
		if !apierrors.IsAlreadyExists(err) {
			return err
		}
	case d.retained != nil && d.retained.Spec.ClaimRef != nil && d.retained.Spec.ClaimRef.UID != "":
		return r.freeVolume(ctx, d.retained, origin)
	}
	return nil
}

// freeVolume lets the new claim have a retained volume. The annotation finds it for another restore of that backup.
func (r *Restore) freeVolume(ctx context.Context, v *corev1.PersistentVolume, origin string) error {
	volumes := r.Core.PersistentVolumes()
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, volumebackup.AnnotationRestoredFrom, origin)
	if _, err := volumes.Patch(ctx, v.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return err
	}
	const free = `[{"op":"test","path":"/spec/claimRef/uid","value":%q},{"op":"remove","path":"/spec/claimRef/uid"}]`
	patch = fmt.Appendf(nil, free, v.Spec.ClaimRef.UID)
	_, err := volumes.Patch(ctx, v.Name, types.JSONPatchType, patch, metav1.PatchOptions{})
	return err
}

// awaitVolumes precedes the workloads, whose rollouts have deadlines. A claim that fails gets a problem.
func (r *Restore) awaitVolumes(ctx context.Context) error {
	open := slices.DeleteFunc(slices.Clone(r.steps), func(s *step) bool {
		return s.data == nil || s.data.arrived || !s.written || s.problem != ""
	})
	if len(open) == 0 {
		return nil
	}
	return r.await(ctx, r.Timeout, func() (waiting []string, _ error) {
		status, err := r.Volumes.Status(ctx)
		open = slices.DeleteFunc(open, func(s *step) bool {
			final := false
			if err != nil {
				s.problem = "its state is unknown: " + err.Error()
			} else {
				s.problem, final = r.checkClaim(ctx, s, status)
			}
			s.data.arrived = s.problem == ""
			if s.data.arrived {
				fmt.Fprintf(r.Out, "%s has its data\n", s)
			} else if !final {
				waiting = append(waiting, s.String()+": "+s.problem)
			}
			return final
		})
		return waiting, nil
	})
}

// checkClaim says why a claim lacks its data, and whether waiting is of no more use.
func (r *Restore) checkClaim(ctx context.Context, s *step, status volumebackup.Status) (problem string, final bool) {
	i := slices.IndexFunc(status.Restores, func(fill volumebackup.Restore) bool {
		return fill.Volume == s.data.volume && !fill.Done
	})
	if i >= 0 {
		fill := status.Restores[i]
		s.data.failures = cmp.Or(s.data.failures, &fill.Failures)
		if fill.Error != "" && fill.Progress.Step == "" {
			return fmt.Sprintf("its restore on node %s is retried: %s", fill.Node, fill.Error),
				fill.Failures >= *s.data.failures+fillAttempts
		}
		return fmt.Sprintf("node %s has restored %s of %s bytes",
			fill.Node, humanize.Comma(fill.Progress.Bytes), humanize.Comma(fill.Backup.Bytes)), false
	}
	claim, err := r.Core.PersistentVolumeClaims(r.Namespace).Get(ctx, s.GetName(), metav1.GetOptions{})
	if err != nil {
		return err.Error(), !isTransient(err)
	}
	if claim.Status.Phase != corev1.ClaimBound {
		return fmt.Sprintf("it is not bound to volume %s: see `sheepctl describe pvc -n %s %s`",
			s.data.volume, r.Namespace, claim.Name), false
	}
	return "", true
}

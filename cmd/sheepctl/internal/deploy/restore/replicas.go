package restore

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/replica/drbdhost"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/replicated"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

func (t *volumeRestore) lostVolumes(ctx context.Context) (all []transfer.LostVolume, err error) {
	for i := range t.saved.Volumes {
		volume := &t.saved.Volumes[i]
		r, err := replica.Of(volume)
		at := slices.IndexFunc(t.saved.Claims, func(c corev1.PersistentVolumeClaim) bool {
			return c.Spec.VolumeName == volume.Name && !wire.ClaimEphemeral(&c)
		})
		if err != nil || at < 0 {
			continue
		}
		v := transfer.LostVolume{Name: volume.Name, Claim: &t.saved.Claims[at]}
		if t.switched[v.String()] {
			continue
		}
		primary := cmp.Or(r.Primary, r.Copies[0].Node)
		for _, node := range []string{primary, r.Peer(primary).Node} {
			heir := t.x.Heirs[node]
			if heir == nil {
				v.Survivor = node
				continue
			}
			files, err := machine.Query(ctx, heir.Host, remote.Stat, heir.DataDir()+"/"+drbdhost.Dir+"/"+v.Name)
			if err != nil {
				return nil, err
			} else if files.IsDir && heir.Host.EndedRehearsal == "" {
				v.Survivor = heir.Name()
			} else {
				v.Heirs = append(v.Heirs, heir)
			}
		}
		if len(v.Heirs) > 0 {
			all = append(all, v)
		}
	}
	return all, nil
}

// findLostMembers precedes all fills, because a set may have both local and replicated volumes.
func (t *volumeRestore) findLostMembers(ctx context.Context) error {
	volumes, err := t.lostVolumes(ctx)
	t.x.Members.Sets = t.saved.Sets
	t.x.Members.AddReplicas(volumes)
	return err
}

// fillReplicas gives a new volume to each claim that has lost both copies. The servers fill it, and replicate it.
func (t *volumeRestore) fillReplicas(ctx context.Context) error {
	volumes, err := t.lostVolumes(ctx)
	volumes = slices.DeleteFunc(volumes, func(v transfer.LostVolume) bool { return v.Survivor != "" })
	if err != nil || len(volumes) == 0 {
		return err
	}
	return t.fillFromCatalog(ctx, volumes)
}

func (t *volumeRestore) fillFromCatalog(ctx context.Context, volumes []transfer.LostVolume) error {
	backups, unlisted := t.x.AwaitCatalog(ctx)
	for _, v := range volumes {
		t.x.Of(v.String()).Absent = true
		b, saved := volumebackup.NewestOf(backups, &v.Claim.ObjectMeta)
		if !saved || b.Dump {
			t.x.Of(v.String()).Refused = cmp.Or(unlisted, errors.New("it has no backup of its files; see `sheepctl backup volumes`"))
			continue
		}
		if set := t.x.Members.Undecided(&v.Claim.ObjectMeta, backups); set != nil {
			t.x.Of(v.String()).Undecided = set
			continue
		}
		t.x.Filled = append(t.x.Filled, b)
		t.x.Lost = append(t.x.Lost, transfer.DoubtsAbout(transfer.LocalVolume{Claim: v.String(), Owner: v.Claim.ObjectMeta}, nil, nil, backups, time.Now())...)
		t.x.Of(v.String()).Refused = t.fillReplica(ctx, v, b)
	}
	return ctx.Err()
}

func (t *volumeRestore) fillReplica(ctx context.Context, v transfer.LostVolume, b volumebackup.Backup) error {
	volume, err := t.volumeOf(ctx, v)
	if err != nil {
		return err
	}
	if volume.Name == v.Name { // otherwise an earlier run has begun it
		request := volumebackup.RestoreRequest{
			Namespace: b.Namespace, Claim: b.Claim, Snapshot: b.Snapshot, Into: v.Claim.Name, Replace: true,
		}
		for _, heir := range v.Heirs {
			if replicated.AwaitReplicaFeature(ctx, t.Connection, heir) == nil { // if neither has it, the servers choose
				request.Node = cmp.Or(request.Node, heir.Name())
			}
		}
		t.Say("restoring claim %s from its backup (%s)", v, transfer.DescribeBackup(b, time.Now()))
		if err := t.First().Request(ctx, http.MethodPost, volumebackup.PathRestore, request, nil); err != nil {
			return err
		}
	}
	// The old volume is retained by now, so this erases no files.
	err = t.First().Call(ctx, http.MethodDelete, "/api/v1/persistentvolumes/"+v.Name, nil, nil)
	// A volume is replicated only while no node has its pod. Later pods have started on the new volume.
	return errors.Join(machine.UnlessAbsent(err), t.restartPods(ctx, v.Claim, t.saved.Pods))
}

// restartUsers ends the pods of a claim that has just got another volume. One that runs would go on with the old one.
func (t *volumeRestore) restartUsers(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	volume, errVolume := t.volumeOf(ctx, transfer.LostVolume{Claim: claim})
	pods, errPods := t.Pods(ctx)
	if err := errors.Join(errVolume, errPods); err != nil {
		return err
	}
	if volumemove.WaitOf(volume).Has(volumemove.WaitChoice) { // a repeated restore spares the pods that wait for it
		pods = slices.DeleteFunc(pods, func(p corev1.Pod) bool { return p.CreationTimestamp.After(volume.CreationTimestamp.Time) })
	}
	return t.restartPods(ctx, claim, pods)
}

// restartPods ends those of the pods that use a claim, and creates the ones without a controller again.
func (t *volumeRestore) restartPods(ctx context.Context, claim *corev1.PersistentVolumeClaim, pods []corev1.Pod) error {
	for _, old := range pods {
		if old.Namespace != claim.Namespace || wire.PodFinished(&old) || !slices.Contains(wire.PersistentClaims(&old), claim.Name) {
			continue
		}
		options := metav1.DeleteOptions{GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &old.UID}}
		err := machine.UnlessAbsent(t.First().Call(ctx, http.MethodDelete, objects.PodsIn(old.Namespace)+"/"+old.Name, options, nil))
		if pod := succession.Recreated(&old, t.x.Successors()); pod != nil && err == nil {
			pod.Spec.NodeName = ""
			err = t.First().Post(ctx, objects.PodsIn(pod.Namespace), pod)
		}
		if err != nil && !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) {
			return err
		}
	}
	return nil
}

// volumeOf returns the volume that the claim has now.
func (t *volumeRestore) volumeOf(ctx context.Context, v transfer.LostVolume) (*corev1.PersistentVolume, error) {
	var claim corev1.PersistentVolumeClaim
	path := "/api/v1/namespaces/" + v.Claim.Namespace + "/persistentvolumeclaims/" + v.Claim.Name
	if err := t.First().Get(ctx, path, &claim); err != nil {
		return nil, err
	}
	volume := &corev1.PersistentVolume{}
	return volume, t.First().Get(ctx, "/api/v1/persistentvolumes/"+claim.Spec.VolumeName, volume)
}

func (t *volumeRestore) checkReplicas(ctx context.Context) (results []transfer.Result, err error) {
	volumes, err := t.lostVolumes(ctx)
	if err != nil || len(volumes) == 0 {
		return nil, err
	}
	fills, err := t.x.Fills(ctx)
	if err != nil {
		return nil, err
	}
	for _, v := range volumes {
		volume, err := t.volumeOf(ctx, v)
		if apierrors.IsNotFound(err) { // the operator has given it up
			continue
		} else if err != nil {
			return nil, err
		}
		r := judgeReplica(v, volume, fills[volume.Name], t.x.Of(v.String()).Refused)
		if set := t.x.Of(v.String()).Undecided; set != nil && volume.Name == v.Name {
			r = transfer.NewResult(r.Subject, transfer.VerdictLost, transfer.AwaitsChoice, set, set.ChoiceWithoutVolume(v.Claim.Name, ""))
		}
		t.x.Of(v.String()).Unfilled = volume.Name == v.Name && r.Verdict != transfer.VerdictProved
		results = append(results, r)
	}
	return results, nil
}

// checkCopies wants an up-to-date copy of each replicated volume that checkReplicas has not given up. Until then its
// pods cannot write, whatever their status says.
func (t *volumeRestore) checkCopies(ctx context.Context) (results []transfer.Result, err error) {
	volumes, err := machine.ListOf[corev1.PersistentVolume](ctx, t.First(), objects.VolumesPath)
	for i := range volumes {
		r, invalid := replica.Of(&volumes[i])
		claim := replica.ClaimOf(&volumes[i])
		if invalid != nil || volumes[i].Status.Phase != corev1.VolumeBound || t.x.Of(claim).Unfilled {
			continue
		}
		a, b := r.Copies[0].Node, r.Copies[1].Node
		if !r.IsCurrent(a) && !r.IsCurrent(b) {
			results = append(results, transfer.NewResult("claim "+claim, transfer.VerdictAwaited,
				"waits until its copies on nodes %s and %s have been compared; see `sheepctl doctor`", a, b))
		}
	}
	return results, err
}

func judgeReplica(v transfer.LostVolume, now *corev1.PersistentVolume, fill volumebackup.Restore, refused error) transfer.Result {
	subject := "claim " + v.String()
	r, _ := replica.Of(now) // zero while the volume is a local one
	switch why := now.Annotations[replica.AnnotationConvertError]; {
	case r.Redundant() && r.History > 0:
		return transfer.NewResult(subject, transfer.VerdictProved, "has up-to-date copies on nodes %s and %s", r.Copies[0].Node, r.Copies[1].Node)
	case refused != nil:
		return transfer.NewResult(subject, transfer.VerdictFailed, "is not restored: %v", refused)
	case now.Name == v.Name && v.Survivor != "" && r.Primary == "":
		return transfer.NewResult(subject, transfer.VerdictLost, "%s", v.Choice())
	case why != "":
		return transfer.NewResult(subject, transfer.VerdictFailed, "has its data, but only one copy: %s. Correct that, and run `sheepctl volume replicate %s`", why, v)
	case fill.Error != "":
		return transfer.NewResult(subject, transfer.VerdictAwaited, "is not restored yet on node %s: %s", fill.Node, fill.Error)
	}
	waiting := transfer.NewResult(subject, transfer.VerdictAwaited, "is being restored and replicated; see `sheepctl volume list`")
	waiting.Progress = fill.Progress.Bytes
	if replica.Is(now) {
		waiting.Progress = replica.MaxSize + int64(r.Copies[0].Percent)
	}
	return waiting
}

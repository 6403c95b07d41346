package deploy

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

	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/replica/drbdhost"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

func (t *restore) lostVolumes(ctx context.Context) (all []lostVolume, err error) {
	for i := range t.saved.Volumes {
		volume := &t.saved.Volumes[i]
		r, err := replica.Of(volume)
		at := slices.IndexFunc(t.saved.Claims, func(c corev1.PersistentVolumeClaim) bool {
			return c.Spec.VolumeName == volume.Name && !wire.ClaimEphemeral(&c)
		})
		if err != nil || at < 0 {
			continue
		}
		v := lostVolume{name: volume.Name, claim: &t.saved.Claims[at]}
		if t.switched[v.String()] {
			continue
		}
		primary := cmp.Or(r.Primary, r.Copies[0].Node)
		for _, node := range []string{primary, r.Peer(primary).Node} {
			heir := t.x.heirs[node]
			if heir == nil {
				v.survivor = node
				continue
			}
			files, err := query(ctx, heir.host, remote.Stat, heir.dataDir()+"/"+drbdhost.Dir+"/"+v.name)
			if err != nil {
				return nil, err
			} else if files.IsDir {
				v.survivor = heir.name()
			} else {
				v.heirs = append(v.heirs, heir)
			}
		}
		if len(v.heirs) > 0 {
			all = append(all, v)
		}
	}
	return all, nil
}

// findLostMembers precedes all fills, because a set may have both local and replicated volumes.
func (t *restore) findLostMembers(ctx context.Context) error {
	volumes, err := t.lostVolumes(ctx)
	t.x.members.sets = t.saved.Sets
	t.x.members.addReplicas(volumes)
	return err
}

// fillReplicas gives a new volume to each claim that has lost both copies. The servers fill it, and replicate it.
func (t *restore) fillReplicas(ctx context.Context) error {
	volumes, err := t.lostVolumes(ctx)
	volumes = slices.DeleteFunc(volumes, func(v lostVolume) bool { return v.survivor != "" })
	if err != nil || len(volumes) == 0 {
		return err
	}
	return t.fillFromCatalog(ctx, volumes)
}

func (t *restore) fillFromCatalog(ctx context.Context, volumes []lostVolume) error {
	backups, unlisted := t.x.awaitCatalog(ctx)
	for _, v := range volumes {
		t.x.absent[v.String()] = true
		b, saved := volumebackup.NewestOf(backups, &v.claim.ObjectMeta)
		if !saved || b.Dump {
			t.x.refused[v.name] = cmp.Or(unlisted, errors.New("it has no backup of its files; see `sheepctl backup volumes`"))
			continue
		}
		if set := t.x.members.undecided(&v.claim.ObjectMeta, backups); set != nil {
			t.x.undecided[v.String()] = set
			continue
		}
		t.x.filled = append(t.x.filled, b)
		t.x.lost = append(t.x.lost, doubtsAbout(localVolume{claim: v.String(), owner: v.claim.ObjectMeta}, nil, nil, backups, time.Now())...)
		t.x.refused[v.name] = t.fillReplica(ctx, v, b)
	}
	return ctx.Err()
}

func (t *restore) fillReplica(ctx context.Context, v lostVolume, b volumebackup.Backup) error {
	volume, err := t.volumeOf(ctx, v)
	if err != nil {
		return err
	}
	if volume.Name == v.name { // otherwise an earlier run has begun it
		request := volumebackup.RestoreRequest{
			Namespace: b.Namespace, Claim: b.Claim, Snapshot: b.Snapshot, Into: v.claim.Name, Replace: true,
		}
		for _, heir := range v.heirs {
			if awaitReplicaFeature(ctx, t.run, heir) == nil { // if neither has it, the servers choose
				request.Node = cmp.Or(request.Node, heir.name())
			}
		}
		t.say("restoring claim %s from its backup (%s)", v, describeBackup(b, time.Now()))
		if err := t.first().request(ctx, http.MethodPost, volumebackup.PathRestore, request, nil); err != nil {
			return err
		}
	}
	// The old volume is retained by now, so this erases no files.
	err = t.first().call(ctx, http.MethodDelete, "/api/v1/persistentvolumes/"+v.name, nil, nil)
	return errors.Join(unlessAbsent(err), t.restartUsers(ctx, v.claim))
}

// restartUsers ends the backup's pods of a claim, because a volume is replicated only while no node has its pod.
func (t *restore) restartUsers(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	for _, old := range t.saved.Pods {
		if old.Namespace != claim.Namespace || wire.PodFinished(&old) || !slices.Contains(wire.PersistentClaims(&old), claim.Name) {
			continue
		}
		options := metav1.DeleteOptions{GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &old.UID}}
		err := unlessAbsent(t.first().call(ctx, http.MethodDelete, podsIn(old.Namespace)+"/"+old.Name, options, nil))
		if pod := succession.Recreated(&old, t.x.successors()); pod != nil && err == nil {
			pod.Spec.NodeName = ""
			err = t.first().post(ctx, podsIn(pod.Namespace), pod)
		}
		if err != nil && !apierrors.IsConflict(err) && !apierrors.IsAlreadyExists(err) {
			return err
		}
	}
	return nil
}

// volumeOf returns the volume that the claim has now.
func (t *restore) volumeOf(ctx context.Context, v lostVolume) (*corev1.PersistentVolume, error) {
	var claim corev1.PersistentVolumeClaim
	path := "/api/v1/namespaces/" + v.claim.Namespace + "/persistentvolumeclaims/" + v.claim.Name
	if err := t.first().get(ctx, path, &claim); err != nil {
		return nil, err
	}
	volume := &corev1.PersistentVolume{}
	return volume, t.first().get(ctx, "/api/v1/persistentvolumes/"+claim.Spec.VolumeName, volume)
}

func (t *restore) checkReplicas(ctx context.Context) (results []result, err error) {
	volumes, err := t.lostVolumes(ctx)
	if err != nil || len(volumes) == 0 {
		return nil, err
	}
	fills, err := t.x.fills(ctx)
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
		r := judgeReplica(v, volume, fills[volume.Name], t.x.refused[v.name])
		if set := t.x.undecided[v.String()]; set != nil && volume.Name == v.name {
			r = newResult(r.subject, lost, awaitsChoice, set, set.ChoiceWithoutVolume(v.claim.Name, ""))
		}
		t.x.unfilled[v.String()] = volume.Name == v.name && r.verdict != proved
		results = append(results, r)
	}
	return results, nil
}

// checkCopies wants an up-to-date copy of each replicated volume that checkReplicas has not given up. Until then its
// pods cannot write, whatever their status says.
func (t *restore) checkCopies(ctx context.Context) (results []result, err error) {
	volumes, err := listOf[corev1.PersistentVolume](ctx, t.first(), volumesPath)
	for i := range volumes {
		r, invalid := replica.Of(&volumes[i])
		claim := replica.ClaimOf(&volumes[i])
		if invalid != nil || volumes[i].Status.Phase != corev1.VolumeBound || t.x.unfilled[claim] {
			continue
		}
		a, b := r.Copies[0].Node, r.Copies[1].Node
		if !r.IsCurrent(a) && !r.IsCurrent(b) {
			results = append(results, newResult("claim "+claim, awaited,
				"waits until its copies on nodes %s and %s have been compared; see `sheepctl doctor`", a, b))
		}
	}
	return results, err
}

func judgeReplica(v lostVolume, now *corev1.PersistentVolume, fill volumebackup.Restore, refused error) result {
	subject := "claim " + v.String()
	r, _ := replica.Of(now) // zero while the volume is a local one
	switch why := now.Annotations[replica.AnnotationConvertError]; {
	case r.Redundant() && r.History > 0:
		return newResult(subject, proved, "has up-to-date copies on nodes %s and %s", r.Copies[0].Node, r.Copies[1].Node)
	case refused != nil:
		return newResult(subject, failed, "is not restored: %v", refused)
	case now.Name == v.name && v.survivor != "" && r.Primary == "":
		return newResult(subject, lost, "%s", v.choice())
	case why != "":
		return newResult(subject, failed, "has its data, but only one copy: %s. Correct that, and run `sheepctl volume replicate %s`", why, v)
	case fill.Error != "":
		return newResult(subject, awaited, "is not restored yet on node %s: %s", fill.Node, fill.Error)
	}
	waiting := newResult(subject, awaited, "is being restored and replicated; see `sheepctl volume list`")
	waiting.progress = fill.Progress.Bytes
	if replica.Is(now) {
		waiting.progress = replica.MaxSize + int64(r.Copies[0].Percent)
	}
	return waiting
}

package volumes

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	quantity "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/fsm"
)

// refusal is a request that cannot be carried out as it is.
type refusal struct{ error }

func refusef(format string, args ...any) error { return refusal{fmt.Errorf(format, args...)} }

// source is a request with what the target says about it. The server that got the request does that
// I/O, and sends this to the leader.
type source struct {
	// Its Namespace and Into name the claim that gets the volume. Backup names the one that was saved.
	volumebackup.RestoreRequest
	// Volume is drawn before, so that a request that arrives twice makes one volume.
	Volume     string              `json:"volume"`
	Backup     volumebackup.Backup `json:"backup"`
	Spec       vault.Claim         `json:"spec"`
	Repository repository          `json:"repository"`
}

// isCopy reports whether another claim gets the volume than the one that was saved.
func (src *source) isCopy() bool {
	return src.Namespace != src.Backup.Namespace || src.Into != src.Claim
}

// findSource looks a backup up below the request's namespace. Only administrators can ask, so the volume may be
// for another namespace.
func (s *Service) findSource(ctx context.Context, w *world, req volumebackup.RestoreRequest) (*source, error) {
	target := req.Target()
	for _, name := range []string{req.Namespace, req.Claim, target.Namespace, target.Name, cmp.Or(req.Node, "any")} {
		if len(validation.IsDNS1123Subdomain(name)) > 0 {
			return nil, refusef("%q is no valid name of a namespace, claim or node", name)
		}
	}
	store := w.schedule.Store
	if store == nil {
		return nil, errNoTarget
	}
	backups, err := w.catalog(ctx, OwnerOfBackups(w.view, s.cfg.ClusterID), req.Namespace)
	if err != nil {
		return nil, err
	}
	b, found := volumebackup.Newest(backups)[req.Namespace+"/"+req.Claim]
	if !found {
		return nil, refusef("%s has no backup of claim %s/%s: see `sheepctl backup volumes`", store, req.Namespace, req.Claim)
	}
	if owners := volumebackup.ByOwner(backups, req.Namespace, req.Claim); req.Snapshot == "" && len(owners) > 1 {
		return nil, refusef("%d claims have had the name %s/%s: choose a snapshot from `sheepctl backup volumes %[2]s/%[3]s` with --at",
			len(owners), req.Namespace, req.Claim)
	}
	if req.Snapshot != "" {
		i := slices.IndexFunc(backups, func(b volumebackup.Backup) bool { return b.Claim == req.Claim && b.Snapshot == req.Snapshot })
		if i < 0 {
			return nil, refusef("claim %s/%s has no backup %.64q: see `sheepctl backup volumes %[1]s/%[2]s`", req.Namespace, req.Claim, req.Snapshot)
		}
		b = backups[i]
	}
	opened, err := vault.Open(ctx, store, b.Repository, w.schedule.Passphrases...)
	if err == nil {
		err = opened.CheckSnapshot(ctx, b.Snapshot)
	}
	if err != nil {
		return nil, err
	}
	spec, err := opened.ReadClaim(ctx, b)
	if err != nil {
		return nil, err
	}
	req.Namespace, req.Into = target.Namespace, target.Name
	return &source{RestoreRequest: req, Volume: "pvc-" + string(uuid.NewUUID()), Backup: b, Spec: spec, Repository: repository{opened.Path, opened.Key}}, nil
}

var errNoTarget = refusef("the backup schedule has no target, so there are no volume backups: give one with `sheepctl backup schedule --to`")

// restore is the leader's half of a restore.
func (s *Service) restore(ctx context.Context, term uint64, src *source) (volumebackup.Restore, error) {
	w, err := s.world()
	if err != nil {
		return volumebackup.Restore{}, err
	}
	c := new(change)
	restore, err := w.planRestore(c, src)
	if err == nil {
		err = s.commit(ctx, term, c)
	}
	return restore, err
}

// planRestore creates a volume that is reserved for a claim that cannot exist, and the task that fills it.
func (w *world) planRestore(c *change, src *source) (r volumebackup.Restore, err error) {
	if src.InPlace {
		return w.planInPlace(c, src)
	}
	pvc, exists, err := resource.Get[*corev1.PersistentVolumeClaim](w.decoder, w.view, claimResource, src.Namespace, src.Into)
	if err != nil {
		return r, err
	}
	t, err := w.restoreInto(src, pvc)
	if err != nil {
		return r, err
	}
	name := src.Namespace + "/" + src.Into
	switch {
	case t != nil:
	case !exists && w.view.Get(fsm.Key{Resource: "namespaces", Name: src.Namespace}) == nil:
		return r, refusef("namespace %s does not exist: create it first", src.Namespace)
	case exists && !src.Replace:
		return r, refusef("claim %s exists: name a new one with --into, or give this one a new volume with --replace", name)
	case exists && pvc.DeletionTimestamp != nil:
		return r, refusef("claim %s is being deleted: repeat this when it is gone", name)
	}
	if !exists {
		if pvc, err = newClaim(src); err != nil {
			return r, err
		}
	}
	if t == nil {
		if t, err = w.beginRestore(c, src, pvc, exists); err != nil {
			return r, err
		}
	}
	r = w.describeRestore(t)
	if !exists {
		pvc.Spec.VolumeName = r.Volume
		r.Manifest, err = json.Marshal(pvc)
	}
	return r, err
}

// planInPlace has the present volume of a claim filled.
func (w *world) planInPlace(c *change, src *source) (volumebackup.Restore, error) {
	target, err := w.claim(src.Namespace, src.Into)
	if err != nil {
		return volumebackup.Restore{}, err
	}
	if target == nil || !target.supported() || replica.Is(target.volume) {
		return volumebackup.Restore{}, refusef("claim %s/%s is not bound to a local volume", src.Namespace, src.Into)
	}
	t := w.newFill(src, target.node, target.volume.Name)
	for _, earlier := range w.tasks {
		if earlier.key == t.key && !earlier.Done && earlier.Backup.Snapshot == src.Backup.Snapshot {
			return w.describeRestore(earlier), nil
		}
	}
	w.recordFillInPlace(c, src, target.volume)
	c.save(t)
	return w.describeRestore(t), nil
}

func (w *world) newFill(src *source, node, volume string) *task {
	key := taskKey(node, "fill/"+volume)
	return &task{
		stored: stored{key: key, object: w.view.Get(key)}, Kind: volumebackup.KindFill, Node: node, ID: rand.Text(), Password: rand.Text(), Time: w.now.UTC(), Backup: src.Backup,
		Volumes: []taskVolume{{Name: volume, Namespace: src.Namespace, Claim: src.Into, Repository: src.Repository, Snapshot: src.Backup.Snapshot}},
	}
}

// restoreInto returns the task of an equal request, or nil. pvc is nil if the claim does not exist.
func (w *world) restoreInto(src *source, pvc *corev1.PersistentVolumeClaim) (*task, error) {
	for _, t := range w.tasks {
		v := t.Volumes[0]
		equal := t.Backup.Snapshot == src.Backup.Snapshot && cmp.Or(src.Node, t.Node) == t.Node &&
			(pvc == nil || pvc.Spec.VolumeName == v.Name)
		switch {
		case v.Name == src.Volume:
			return t, nil
		case t.Kind != volumebackup.KindFill || v.Namespace != src.Namespace || v.Claim != src.Into:
		case t.Done: // the caller may have been interrupted before it created the claim
			volume, err := w.volume(v.Name)
			if err != nil || (equal && awaitsClaim(volume)) {
				return t, err
			}
		case equal:
			return t, nil
		case pvc == nil || pvc.Spec.VolumeName != v.Name: // otherwise Replace cancels it
			return nil, refusef("another restore into claim %s is in progress: to cancel it, run `sheepctl delete pv %s`", v.claimName(), v.Name)
		}
	}
	return nil, nil
}

func awaitsClaim(v *corev1.PersistentVolume) bool {
	return v != nil && v.DeletionTimestamp == nil && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID == ""
}

// newClaim returns the saved claim, so that its release takes it back. A copy belongs to no
// release. Owners are left out: the garbage collector would delete the claim of one that is gone.
func newClaim(src *source) (*corev1.PersistentVolumeClaim, error) {
	capacity, err := quantity.ParseQuantity(src.Spec.Capacity)
	if err != nil {
		return nil, fmt.Errorf("the catalog's entry is damaged: %w", err)
	}
	pvc := &corev1.PersistentVolumeClaim{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolumeClaim"},
		ObjectMeta: metav1.ObjectMeta{Namespace: src.Namespace, Name: src.Into},
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: &src.Spec.Class,
			Resources:        corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: capacity}},
		},
	}
	for _, mode := range src.Spec.AccessModes {
		pvc.Spec.AccessModes = append(pvc.Spec.AccessModes, corev1.PersistentVolumeAccessMode(mode))
	}
	if saved := src.Spec.Object; saved != nil && !src.isCopy() {
		pvc.Labels = saved.Labels
		pvc.Annotations = volumebackup.WithoutBinding(saved.Annotations)
		pvc.ManagedFields = saved.ManagedFields
		pvc.Spec = *saved.Spec.DeepCopy()
		pvc.Spec.VolumeName = ""
	}
	metav1.SetMetaDataAnnotation(&pvc.ObjectMeta, volumebackup.AnnotationRestoredFrom, src.Backup.Snapshot)
	return pvc, nil
}

func (w *world) beginRestore(c *change, src *source, pvc *corev1.PersistentVolumeClaim, exists bool) (*task, error) {
	old, err := w.volume(pvc.Spec.VolumeName)
	if err != nil {
		return nil, err
	}
	if move := volumemove.Of(old); move.InFlight() {
		return nil, refusef("claim %s/%s is being moved to node %s: wait for that, "+
			"or run `sheepctl volume move %[1]s/%[2]s --cancel`", pvc.Namespace, pvc.Name, move.To)
	}
	node, err := w.chooseNode(src, old)
	if err != nil {
		return nil, err
	}
	volume, err := w.newVolume(src, pvc, old, node)
	if err != nil {
		return nil, err
	}
	if err := w.recordFill(c, src, volume, old); err != nil {
		return nil, err
	}
	c.saveObject(w.view, volumeResource, volume)
	t := w.newFill(src, node, volume.Name)
	if exists {
		t.Retained = w.release(c, old, pvc, volumemove.Place{Node: node, Volume: volume.Name})
		pvc = pvc.DeepCopy()
		pvc.Spec.VolumeName, pvc.Status = volume.Name, corev1.PersistentVolumeClaimStatus{Phase: corev1.ClaimPending}
		pvc.Annotations = volumebackup.WithoutBinding(pvc.Annotations)
		metav1.SetMetaDataAnnotation(&pvc.ObjectMeta, volumebackup.AnnotationRestoredFrom, src.Backup.Snapshot)
		c.saveObject(w.view, claimResource, pvc)
	}
	c.save(t)
	return t, nil
}

func (w *world) newVolume(src *source, pvc *corev1.PersistentVolumeClaim, old *corev1.PersistentVolume, node string) (*corev1.PersistentVolume, error) {
	className, capacity := resource.ClassOfClaim(pvc), *pvc.Spec.Resources.Requests.Storage()
	class, found, err := resource.Get[*storagev1.StorageClass](w.decoder, w.view, "storageclasses.storage.k8s.io", "", className)
	if err != nil {
		return nil, err
	}
	replicatedClass := found && class.Provisioner == replica.Provisioner
	replicated := replica.Is(old) || replicatedClass
	foreignClass := found && class.Provisioner != resource.LocalProvisioner
	foreignVolume := old != nil && !resource.IsLocalData(old)
	supported := replicated || (!foreignClass && !foreignVolume)
	isBlock := pvc.Spec.VolumeMode != nil && *pvc.Spec.VolumeMode == corev1.PersistentVolumeBlock
	if !supported || isBlock {
		return nil, refusef("claim %s/%s is not one for a local volume: restore into a new claim with --into", pvc.Namespace, pvc.Name)
	}
	policy := corev1.PersistentVolumeReclaimDelete
	if old != nil {
		policy = old.Spec.PersistentVolumeReclaimPolicy
	} else if found && class.ReclaimPolicy != nil {
		policy = *class.ReclaimPolicy
	}
	if saved, err := quantity.ParseQuantity(src.Spec.Capacity); err == nil && saved.Cmp(capacity) > 0 {
		capacity = saved
	}
	volume := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name: src.Volume, Finalizers: []string{resource.FinalizerLocalData},
			Annotations: map[string]string{"pv.kubernetes.io/provisioned-by": resource.LocalProvisioner},
		},
		Spec: corev1.PersistentVolumeSpec{
			Capacity: corev1.ResourceList{corev1.ResourceStorage: capacity}, AccessModes: pvc.Spec.AccessModes, StorageClassName: className,
			PersistentVolumeReclaimPolicy: policy, NodeAffinity: resource.OnNode(node),
			PersistentVolumeSource: corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: src.Volume}},
			ClaimRef:               &corev1.ObjectReference{APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: pvc.Namespace, Name: pvc.Name + volumebackup.RestoringSuffix},
		},
	}
	if replicated { // the leader converts it when it is filled and bound
		volume.Annotations[replica.AnnotationConvert] = capacity.String()
	}
	kind := resource.ForObject(volume)
	kind.Default(volume)
	resource.SetCreated(volume, uuid.NewUUID(), w.now)
	kind.PrepareForCreate(volume)
	return volume, nil
}

// release takes its volume from a claim, and returns the volume's name if it is kept. Data is never
// removed: only a volume whose node is gone, or whose restore is not complete, is deleted.
func (w *world) release(
	c *change, old *corev1.PersistentVolume, pvc *corev1.PersistentVolumeClaim, next volumemove.Place,
) (retained string) {
	if old == nil || old.Spec.ClaimRef == nil || old.Spec.ClaimRef.Namespace != pvc.Namespace {
		return ""
	}
	old = old.DeepCopy()
	switch ref := old.Spec.ClaimRef; {
	case ref.Name == pvc.Name+volumebackup.RestoringSuffix:
		old.Spec.PersistentVolumeReclaimPolicy, old.DeletionTimestamp = corev1.PersistentVolumeReclaimDelete, &metav1.Time{Time: w.now}
	case ref.Name != pvc.Name:
		return "" // the claim has only asked for it
	case !replica.Is(old) && w.view.Get(fsm.Key{Resource: "nodes", Name: resource.NodeOfVolume(old)}) == nil:
		c.remove(w.view.Get(fsm.Key{Resource: volumeResource, Name: old.Name}))
		return ""
	default:
		volumemove.Switch{To: next, Time: w.now, ReleasedAs: uuid.NewUUID()}.Release(old)
		retained = old.Name
	}
	c.saveObject(w.view, volumeResource, old)
	return retained
}

func awaitsData(v *corev1.PersistentVolume) bool {
	isMissing := handover.VolumeStateOf(v.Annotations) == handover.VolumeMissing
	return isMissing || volumemove.WaitOf(v).Has(volumemove.WaitChoice)
}

// finishRestore offers the filled volume to its claim.
func (w *world) finishRestore(c *change, t *task) error {
	volume, err := w.volume(t.Volumes[0].Name)
	if err != nil {
		return err
	}
	if ref := volume.Spec.ClaimRef; ref != nil && strings.HasSuffix(ref.Name, volumebackup.RestoringSuffix) {
		volume = volume.DeepCopy()
		volume.Spec.ClaimRef.Name = t.Volumes[0].Claim
		c.saveObject(w.view, volumeResource, volume)
	} else if awaitsData(volume) {
		// The agent's next report may be seconds away, and until then findings would advise another restore.
		volume = volume.DeepCopy()
		volume.Annotations[handover.AnnotationVolumeState] = string(handover.VolumeUnchecked)
		delete(volume.Annotations, handover.AnnotationVolumeProblem)
		volumemove.WaitChoice.End().Apply(volume)
		c.saveObject(w.view, volumeResource, volume)
	}
	t.ID, t.Password, t.Done, t.Time, t.failure = "", "", true, w.now.UTC(), failure{}
	t.Volumes[0].Repository = repository{}
	c.save(t)
	return nil
}

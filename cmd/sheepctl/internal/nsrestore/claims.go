package nsrestore

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Invariant: a claim that had a volume is created with the name of one, before any workload. So no
// provisioner gives it an empty volume, and if its data is lost, its pods wait.

// claimData says where a claim's volume comes from.
type claimData struct {
	// fill asks the servers for a volume with the data of a backup. Without it, the claim names volume.
	fill   *volumebackup.RestoreRequest
	backup volumebackup.Backup
	volume string
	// retained is the claim's old volume, which is bound again.
	retained *corev1.PersistentVolume
	// placeholder is a local volume without a directory, so that `sheepctl volume accept` works.
	placeholder *corev1.PersistentVolume

	failures *int // of its fill, when this run began to wait
	arrived  bool
}

// originOf is volumebackup.AnnotationRestoredFrom for a claim whose volume no backup has filled.
func originOf(claim *object) string { return "claim/" + string(claim.GetUID()) }

// volumeOf is the name that provisioners choose, for a claim that was bound after the backup.
func volumeOf(claim *object) string {
	return cmp.Or(text(claim.Unstructured, "spec", "volumeName"), "pvc-"+string(claim.GetUID()))
}

// hasData is also true for a claim that was bound after the backup of the objects.
func (p *planner) hasData(claim *object) bool {
	_, saved := p.backupOf(claim)
	return saved || text(claim.Unstructured, "spec", "volumeName") != "" || p.retainedVolume(claim) != nil
}

func (p *planner) planClaim(s *step) {
	b, saved := p.backupOf(s.object)
	usable := saved && !b.Dump // an application would take a directory with a dump for an empty one
	if s.present != nil {
		p.planExistingClaim(s, b, usable)
		return
	}
	s.action = create
	retained := p.retainedVolume(s.object)
	wantsNewest := p.req.wantsNewest() || p.req.At.Equal(p.afterNewest())
	if !usable || (retained != nil && wantsNewest) {
		p.planWithoutBackup(s, b)
		return
	}
	p.planFill(s, b)
	if retained != nil {
		s.note += "; its later data stays in the retained volume " + retained.Name
	}
}

func (p *planner) planExistingClaim(s *step, b volumebackup.Backup, usable bool) {
	s.action = keep
	origin := s.present.GetAnnotations()[volumebackup.AnnotationRestoredFrom]
	volume := p.now.volumes[text(s.present, "spec", "volumeName")]
	bound := volume != nil && text(s.present, "status", "phase") == string(corev1.ClaimBound)
	missing := bound && handover.VolumeStateOf(volume.Annotations) == handover.VolumeMissing
	filled := usable && origin == b.Snapshot
	continues := s.present.GetUID() == s.GetUID() || origin == originOf(s.object) || filled ||
		slices.ContainsFunc(volumebackup.OfClaim(p.now.catalog, s), func(b volumebackup.Backup) bool {
			return b.Snapshot == origin
		})
	switch {
	case filled && volume == nil: // its restore was canceled
		p.planFill(s, b)
		s.data.fill.Replace = true
	case filled && !bound:
		s.data = &claimData{volume: volume.Name}
		s.note = "it is getting " + describe(b)
	case usable && missing && continues:
		p.planFill(s, b)
		s.data.fill.InPlace = true
	case filled && p.resumes: // the interrupted run has restored it
	case usable && p.overwrite:
		p.planFill(s, b)
		s.action = overwrite
		s.data.fill.Node = ""
		s.data.fill.Replace = true
		s.note += "; its present volume is retained"
	case origin == originOf(s.object) && !bound:
		p.planWithoutBackup(s, b)
	case missing:
		s.problem = p.whyNoData(s, b) + ". " + acceptAdvice(s)
	case continues && usable:
		s.note = "with its present volume: --overwrite gives it " + describe(b)
	case continues && !p.overwrite:
		s.note = "with its present volume"
	case usable:
		s.problem = "a new claim has its name, and lacks its data. Stop its pods, and give --overwrite for " + describe(b)
	default:
		s.problem = "the claim of that name keeps its present data, because " + p.whyNoData(s, b)
	}
}

func (p *planner) planFill(s *step, b volumebackup.Backup) {
	fill := &volumebackup.RestoreRequest{Namespace: b.Namespace, Claim: b.Claim, Snapshot: b.Snapshot, Into: s.GetName()}
	if old := p.savedVolume(s.object); old != nil && takesPods(p.now.nodes[resource.NodeOfVolume(old)]) {
		fill.Node = resource.NodeOfVolume(old) // its pods' affinities were met there
	}
	fill.Placement = p.placementOf(s.GetName())
	s.data = &claimData{fill: fill, backup: b}
	s.note = "with " + describe(b)
}

// placementOf returns the constraints of a saved pod of the claim, or nil.
func (p *planner) placementOf(claim string) *corev1.PodSpec {
	isClaim := func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim
	}
	for _, pod := range p.saved.pods {
		finished := pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
		if !finished && slices.ContainsFunc(pod.Spec.Volumes, isClaim) {
			return &corev1.PodSpec{NodeSelector: pod.Spec.NodeSelector, Affinity: pod.Spec.Affinity, Tolerations: pod.Spec.Tolerations}
		}
	}
	return nil
}

func (p *planner) planWithoutBackup(s *step, dump volumebackup.Backup) {
	s.data = &claimData{volume: volumeOf(s.object), retained: p.retainedVolume(s.object)}
	old := p.savedVolume(s.object)
	switch {
	case s.data.retained != nil:
		s.note = "with the present data of its volume " + s.data.volume + ", which was retained"
	case old != nil && resource.IsLocalData(old) && p.now.nodes[resource.NodeOfVolume(old)] != nil:
		s.data.placeholder = placeholderFor(s.object, old)
		s.data.volume = s.data.placeholder.Name
		s.problem = p.whyNoData(s, dump) + ". " + acceptAdvice(s)
	default:
		s.problem = fmt.Sprintf("%s. Its pods wait for a PersistentVolume %s. For an empty volume, delete the claim, "+
			"and apply your own manifest", p.whyNoData(s, dump), s.data.volume)
	}
}

func (p *planner) whyNoData(s *step, b volumebackup.Backup) string {
	own := volumebackup.OfClaim(p.now.catalog, s)
	switch {
	case b.Dump:
		return fmt.Sprintf("its backup is a dump, which you must load yourself: get it with "+
			"`sheepctl backup restore-volume %s/%s --at %.8s --into %[2]s-dump`", b.Namespace, b.Claim, b.Snapshot)
	case b.Snapshot != "":
		return "a new claim has its name, and no directory: --overwrite gives it " + describe(b)
	case len(own) > 0:
		return "its data has no backup before " + stamp(own[len(own)-1].Time)
	}
	return "its data is in no backup"
}

func acceptAdvice(s *step) string {
	return fmt.Sprintf("Its pods wait. For an empty volume, run `sheepctl volume accept %s/%s`", s.GetNamespace(), s.GetName())
}

// backupOf chooses among the backups of a claim's UID. Volumes are saved a little before or after the
// objects, so a request for one backup of the objects gets the nearest.
func (p *planner) backupOf(claim *object) (volumebackup.Backup, bool) {
	catalog := slices.Clone(p.now.catalog)
	header := p.saved.header
	named := p.req.Backup != "" || p.req.At.Equal(header.Created.Truncate(time.Second))
	switch own := volumebackup.OfClaim(catalog, claim); {
	case named && len(own) > 0:
		distance := func(b volumebackup.Backup) uint64 {
			return max(b.Revision, header.Revision) - min(b.Revision, header.Revision)
		}
		nearest := slices.MinFunc(own, func(a, b volumebackup.Backup) int { return cmp.Compare(distance(a), distance(b)) })
		catalog = slices.DeleteFunc(catalog, func(b volumebackup.Backup) bool { return b.Revision > nearest.Revision })
	case !p.req.At.IsZero():
		catalog = slices.DeleteFunc(catalog, func(b volumebackup.Backup) bool { return b.Time.After(p.req.At) })
	}
	return volumebackup.NewestOf(catalog, claim)
}

// unlistedClaims names the claims that have saved data, but are neither in the backup nor in the cluster.
func (p *planner) unlistedClaims() (names []string) {
	seen := map[string]bool{}
	for _, o := range p.saved.objects {
		seen[o.GetName()] = seen[o.GetName()] || o.resource == claims
	}
	for _, v := range p.now.volumes {
		if ref := v.Spec.ClaimRef; ref != nil && ref.Namespace == p.req.Namespace && v.Status.Phase == corev1.VolumeBound {
			seen[ref.Name] = seen[ref.Name] || v.DeletionTimestamp == nil
		}
	}
	for _, b := range p.now.catalog {
		if !seen[b.Claim] && len(p.saved.only) == 0 {
			seen[b.Claim] = true
			names = append(names, b.Claim+" with "+describe(b))
		}
	}
	return names
}

func (p *planner) savedVolume(claim *object) *corev1.PersistentVolume {
	return p.saved.volumes[volumeOf(claim)]
}

// retainedVolume returns the claim's old volume if that still has its data and no other claim, or nil.
func (p *planner) retainedVolume(claim *object) *corev1.PersistentVolume {
	v := p.now.volumes[volumeOf(claim)]
	if v == nil || v.DeletionTimestamp != nil || handover.VolumeStateOf(v.Annotations).Blocks() {
		return nil
	}
	if resource.IsLocalData(v) && p.now.nodes[resource.NodeOfVolume(v)] == nil {
		return nil
	}
	ref := v.Spec.ClaimRef
	free := ref == nil || (ref.UID == "" && ref.Namespace == claim.GetNamespace() && ref.Name == claim.GetName())
	kept := v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain || v.Status.Phase == corev1.VolumeFailed
	if free || (kept && ref.UID == claim.GetUID()) {
		return v
	}
	return nil
}

// placeholderFor has another name than the old volume, which may still be waiting for its removal.
func placeholderFor(claim *object, old *corev1.PersistentVolume) *corev1.PersistentVolume {
	v := &corev1.PersistentVolume{Spec: *old.Spec.DeepCopy(), ObjectMeta: metav1.ObjectMeta{
		Name:       "pvc-" + string(claim.GetUID()) + "-restored",
		Finalizers: []string{resource.FinalizerLocalData},
		Annotations: map[string]string{
			"pv.kubernetes.io/provisioned-by": resource.LocalProvisioner,
			handover.MovedFrom:                resource.NodeOfVolume(old), // agents of v0.5.0 heed only this
		},
	}}
	v.Spec.Local.Path = v.Name
	v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: claim.GetNamespace(), Name: claim.GetName()}
	return v
}

func takesPods(node *corev1.Node) bool {
	return node != nil && !node.Spec.Unschedulable && wire.HealthOf(node) == wire.NodeHealthy
}

func describe(b volumebackup.Backup) string {
	return fmt.Sprintf("the data of %s (%s)", stamp(b.Time), humanize.IBytes(uint64(b.Bytes)))
}

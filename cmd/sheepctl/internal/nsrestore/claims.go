package nsrestore

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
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

// planClaim turns the verdict about a claim into its step.
func (p *planner) planClaim(s *step) {
	b, _ := p.backupOf(s.object)
	flags := p.overwriteFlags(s.object)
	facts := p.factsOf(s, b)
	if s.beside != nil {
		facts.source = noBackup
	}
	s.action = keep
	if s.present == nil {
		s.action = create
	}
	decided := decide(facts)
	if p.planChoice(s, decided) {
		return
	}
	switch decided {
	case fillNew:
		p.planFill(s, b)
		if facts.volume == retained {
			s.note += "; its later data stays in the retained volume " + p.retainedName(s.object)
			if v := p.retainedVolume(s.object); v != nil && deletedvolume.Is(v) {
				s.note += " until " + deletedvolume.Until(v)
			}
		}
	case fillInPlace:
		p.planFill(s, b)
		s.data.fill.InPlace = true
	case fillAgain:
		p.planFill(s, b)
		s.data.fill.Replace = true
	case fillInstead:
		p.planFill(s, b)
		s.action = overwrite
		s.data.fill.Node = ""
		s.data.fill.Replace = true
		s.note += "; its present volume is retained"
	case awaitFill:
		s.data = &claimData{volume: text(s.present, "spec", "volumeName")}
		s.note = "it is getting " + describe(b)
	case rebind:
		s.data = &claimData{volume: p.retainedName(s.object), retained: p.retainedVolume(s.object)}
		s.note = "with the present data of its volume " + s.data.volume + ", which was retained"
		if unused := p.locate(s.object).DescribeUnused(s.GetName()); unused != "" {
			s.note += "; " + unused
		}
	case keepData:
		p.planKeep(s, b, facts)
	case keepRestored:
		s.keepRestored()
	case holdPods:
		p.planWithoutData(s, b)
	case reportLost:
		s.problem = p.whyNoData(s, b) + ". " + acceptAdvice(s, b)
		s.dataLost = true
	case reportNoVolume:
		s.problem = "it is bound to no volume, and " + p.whyNoData(s, b)
		if facts.source != noBackup {
			s.problem = "it is bound to no volume: " + flags + " gives it " + describe(b)
		}
	case reportNamesake:
		s.problem = "a new claim has its name, and lacks its data. Stop its pods, and give " + flags + " for " + describe(b)
	case reportNoBackup:
		s.problem = "the claim of that name keeps its present data, because " + p.whyNoData(s, b)
	}
}

// factsOf takes the backup that was chosen for the claim, or the zero value.
func (p *planner) factsOf(s *step, b volumebackup.Backup) claimFacts {
	return claimFacts{claim: p.lineageOf(s, b), volume: p.volumeStateOf(s), source: p.sourceOf(b), mode: p.modeOf(s)}
}

func (p *planner) lineageOf(s *step, b volumebackup.Backup) lineage {
	if s.present == nil {
		return absent
	}
	origin := s.present.GetAnnotations()[volumebackup.AnnotationRestoredFrom]
	isOrigin := func(own volumebackup.Backup) bool { return own.Snapshot == origin }
	switch {
	case isUsable(b) && isOrigin(b):
		return filled
	case origin == originOf(s.object):
		return reattached
	case s.present.GetUID() == s.GetUID(), slices.ContainsFunc(p.backupsOf(s.object), isOrigin):
		return original
	}
	return namesake
}

func (p *planner) volumeStateOf(s *step) volumeState {
	old := p.retainedVolume(s.object)
	if s.present == nil && old != nil {
		return retained
	}
	if s.present == nil {
		return gone
	}
	volume := p.now.volumes[text(s.present, "spec", "volumeName")]
	isBound := text(s.present, "status", "phase") == string(corev1.ClaimBound)
	switch {
	case volume == nil:
		return gone
	case isBound && handover.VolumeStateOf(volume.Annotations) == handover.VolumeMissing:
		return missing
	case isBound:
		return bound
	case volume == old:
		return retained
	}
	return unbound
}

func (p *planner) sourceOf(b volumebackup.Backup) source {
	switch {
	case !isUsable(b):
		return noBackup
	case p.wantsNewestData():
		return newest
	}
	return earlier
}

func (p *planner) modeOf(s *step) mode {
	switch {
	case !p.overwrites(s.object):
		return preserve
	case p.resumes && !p.isSavedAgain(s.present):
		return finishReplace
	}
	return replace
}

// isSavedAgain reports whether a claim of the cluster has two backups of its present volume. It has then been in
// use for a while, so --overwrite is a new request. One backup shows nothing, because it follows a minute after
// the fill. The claim may be nil.
func (p *planner) isSavedAgain(claim *unstructured.Unstructured) bool {
	if claim == nil {
		return false
	}
	volume := p.now.volumes[text(claim, "spec", "volumeName")]
	own := volumebackup.OfClaim(p.now.catalog, claim)
	return volume != nil && len(own) > 1 && own[1].Time.After(volume.CreationTimestamp.Time)
}

func isUsable(b volumebackup.Backup) bool { return b.Snapshot != "" && !b.Dump }

// wantsNewestData is also true for the time with which a user confirms the plan for the newest data.
// So it is for a last state that the user has named, unless a restored claim has used one of its volumes since.
func (p *planner) wantsNewestData() bool {
	if p.req.wantsNewest() || p.req.At.Equal(p.afterNewest()) {
		return true
	}
	return p.saved.last != nil && !slices.ContainsFunc(p.saved.objects, p.wasUsedSince)
}

// wasUsedSince reports whether a later claim has had the volume of a saved one. That of an unfinished restore does not count.
func (p *planner) wasUsedSince(claim *object) bool {
	if claim.resource != claims {
		return false
	}
	v := p.now.volumes[volumeOf(claim)]
	if v == nil || v.Spec.ClaimRef == nil || v.Spec.ClaimRef.UID == "" {
		return false
	}
	user := v.Spec.ClaimRef.UID
	if left := volumemove.SwitchOf(v); left != nil {
		user = left.Claim
	}
	isBeingRestored := p.resumes && v.Status.Phase == corev1.VolumeBound
	return user != claim.GetUID() && !isBeingRestored
}

func (s *step) keepRestored() {
	s.note = "with its present volume, which an earlier run has restored"
	s.restoredEarlier = true
}

func (p *planner) planKeep(s *step, b volumebackup.Backup, facts claimFacts) {
	isReattached := facts.claim == reattached && facts.source != earlier
	hasWantedData := facts.claim == filled || isReattached
	if p.resumes && hasWantedData && !p.isSavedAgain(s.present) {
		s.keepRestored()
		return
	}
	s.note = "with its present volume"
	if facts.source != noBackup {
		s.note += ": " + p.overwriteFlags(s.object) + " gives it " + describe(b)
	}
}

func (p *planner) planFill(s *step, b volumebackup.Backup) {
	fill := &volumebackup.RestoreRequest{Namespace: b.Namespace, Claim: b.Claim, Snapshot: b.Snapshot, Into: s.GetName()}
	if old := p.savedVolume(s.object); old != nil && takesPods(p.now.nodes[resource.NodeOfVolume(old)]) {
		fill.Node = resource.NodeOfVolume(old) // its pods' affinities were met there
	}
	fill.Placement = p.placementOf(s.GetName())
	fill.Chosen = !p.wantsNewestData() || p.overwrites(s.object)
	s.data = &claimData{fill: fill, backup: b}
	s.note = "with " + describe(b)
}

// placementOf returns the constraints of a saved pod of the claim, or nil.
func (p *planner) placementOf(claim string) *corev1.PodSpec {
	for _, pod := range p.saved.pods {
		if !wire.PodFinished(&pod) && slices.Contains(wire.PersistentClaims(&pod), claim) {
			return &corev1.PodSpec{NodeSelector: pod.Spec.NodeSelector, Affinity: pod.Spec.Affinity, Tolerations: pod.Spec.Tolerations}
		}
	}
	return nil
}

// planWithoutData gives a claim the name of a volume on which no pod can start.
// unused is the backup that the claim does not get, or the zero value.
func (p *planner) planWithoutData(s *step, unused volumebackup.Backup) {
	s.data = &claimData{volume: volumeOf(s.object)}
	s.dataLost = true
	old := p.savedVolume(s.object)
	if old != nil && resource.IsLocalData(old) && p.now.nodes[resource.NodeOfVolume(old)] != nil {
		s.data.placeholder = placeholderFor(s.object, old)
		s.data.volume = s.data.placeholder.Name
		s.problem = p.whyNoData(s, unused) + ". " + acceptAdvice(s, unused)
		return
	}
	if s.beside != nil {
		s.problem = p.whyNoData(s, unused) + ". Its pods wait. " + s.beside.ChoiceWithoutVolume(s.GetName(), unused.Snapshot)
		return
	}
	s.problem = fmt.Sprintf("%s. Its pods wait for a PersistentVolume %s. For an empty volume, delete the claim, "+
		"and apply your own manifest", p.whyNoData(s, unused), s.data.volume)
}

// whyNoData takes the claim's dump, or the zero value.
func (p *planner) whyNoData(s *step, dump volumebackup.Backup) string {
	own := p.backupsOf(s.object)
	switch {
	case s.beside != nil:
		return "other members of " + s.beside.String() + " keep newer data than its backup"
	case dump.Dump:
		return fmt.Sprintf("its backup is a dump, which you must load yourself: get it with "+
			"`sheepctl backup restore-volume %s/%s --at %.8s --into %[2]s-dump`", dump.Namespace, dump.Claim, dump.Snapshot)
	case len(own) > 0:
		return "its data has no backup before " + stamp(own[len(own)-1].Time)
	}
	return "its data is in no backup"
}

func acceptAdvice(s *step, b volumebackup.Backup) string {
	if s.beside != nil {
		return "Its pods wait. " + s.beside.Choice(s.GetName(), b.Snapshot)
	}
	return fmt.Sprintf("Its pods wait. For an empty volume, run `sheepctl volume accept %s/%s`", s.GetNamespace(), s.GetName())
}

func (p *planner) savedVolume(claim *object) *corev1.PersistentVolume {
	return p.saved.volumes[volumeOf(claim)]
}

// placeholderFor returns an empty local volume for a claim whose data is lost, so that its pods wait.
// It gets a new name, because the old volume may still exist.
func placeholderFor(claim *object, old *corev1.PersistentVolume) *corev1.PersistentVolume {
	v := &corev1.PersistentVolume{Spec: *old.Spec.DeepCopy(), ObjectMeta: metav1.ObjectMeta{
		Name:       "pvc-" + string(claim.GetUID()) + "-restored",
		Finalizers: []string{resource.FinalizerLocalData},
		Annotations: map[string]string{
			"pv.kubernetes.io/provisioned-by": resource.LocalProvisioner,
			handover.MovedFrom:                resource.NodeOfVolume(old), // so the agent does not create the directory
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

package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// A volume keeps its name and its claim. Its pods wait on its node until the directory appears, because an
// agent creates a volume only once. Whoever fills it creates that directory last, by a rename.

// localVolume is a volume of the local class that belongs to an old node, has moved from one, or is on a keeper.
type localVolume struct {
	*corev1.PersistentVolume
	old   string            // the node
	heir  *service          // nil on a keeper without SSH access
	stays bool              // it is on a keeper
	claim string            // "namespace/name", or "" if it has none
	owner metav1.ObjectMeta // of the claim
}

// node is where the volume belongs now.
func (v localVolume) node() string {
	if v.stays {
		return v.old
	}
	return v.heir.name()
}

func (v localVolume) String() string {
	if v.claim == "" {
		return "volume " + v.Name
	}
	return "claim " + v.claim
}

func (v localVolume) place() volumemove.Place { return resource.PlaceOf(v.PersistentVolume) }

// waits reports whether a restore has left the choice of its data to an operator.
func (v localVolume) waits() bool { return v.Annotations[volumemove.AnnotationLaterData] != "" }

func volumeDirOn(s *service) string { return s.dataDir() + "/local-volumes" }

// pickVolumes leaves out ephemeral volumes, which end with their pods, and the originals of finished moves.
func (x *transfer) pickVolumes(volumes []corev1.PersistentVolume, claims []corev1.PersistentVolumeClaim) (picked []localVolume) {
	for i := range volumes {
		v := localVolume{PersistentVolume: &volumes[i], old: resource.NodeOfVolume(&volumes[i])}
		if from := v.Annotations[handover.MovedFrom]; x.heirs[v.old] == nil && x.heirs[from] != nil && x.heirs[from].name() == v.old {
			v.old = from
		}
		v.heir = x.heirs[v.old]
		if v.heir == nil {
			v.heir, v.stays = x.keepers[v.old]
		}
		wanted := resource.IsLocalData(v.PersistentVolume) && !isOriginal(v.PersistentVolume)
		if (v.heir == nil && !v.stays) || !wanted {
			continue
		}
		at := slices.IndexFunc(claims, func(c corev1.PersistentVolumeClaim) bool {
			return v.Spec.ClaimRef != nil && c.UID == v.Spec.ClaimRef.UID
		})
		if at >= 0 {
			if wire.ClaimEphemeral(&claims[at]) {
				continue
			}
			v.claim = claims[at].Namespace + "/" + claims[at].Name
			v.owner = claims[at].ObjectMeta
		} else if v.stays || v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
			continue
		}
		picked = append(picked, v)
	}
	return picked
}

func (x *transfer) volumes(ctx context.Context) ([]localVolume, error) {
	if len(x.heirs)+len(x.keepers) == 0 {
		return nil, nil
	}
	volumes, err := listOf[corev1.PersistentVolume](ctx, x.first(), volumesPath)
	if err != nil || len(volumes) == 0 {
		return nil, err
	}
	claims, err := listOf[corev1.PersistentVolumeClaim](ctx, x.first(), "/api/v1/persistentvolumeclaims")
	return x.pickVolumes(volumes, claims), err
}

// arrived returns the names of the volumes whose directories are on their new machines.
func arrived(ctx context.Context, volumes []localVolume) (map[string]bool, error) {
	present, listings := map[string]bool{}, map[*service][]string{}
	for _, v := range volumes {
		if v.heir == nil { // see askKeepers
			state := handover.VolumeStateOf(v.Annotations)
			present[v.Name] = state == handover.VolumeCreated || state == handover.VolumeDiverged
			continue
		}
		if _, asked := listings[v.heir]; !asked {
			names, err := query(ctx, v.heir.host, remote.List, volumeDirOn(v.heir))
			if err != nil {
				return nil, err
			}
			listings[v.heir] = names
		}
		present[v.Name] = slices.Contains(listings[v.heir], v.Name)
	}
	return present, nil
}

// catalog is empty for a release without volume backups.
func (x *transfer) catalog(ctx context.Context) (backups []volumebackup.Backup, err error) {
	err = x.first().get(ctx, volumebackup.PathCatalog, &backups)
	return backups, unlessAbsent(err)
}

// awaitCatalog gives the servers a moment to reach the target.
func (x *transfer) awaitCatalog(ctx context.Context) (backups []volumebackup.Backup, err error) {
	err = x.await(ctx, min(x.Timeout, 15*time.Second), 1, func() (err error) {
		backups, err = x.catalog(ctx)
		return err
	})
	return backups, err
}

// move pins a volume to a node. With a query it can be a dry run.
func (x *transfer) move(ctx context.Context, v localVolume, node, query string) error {
	return x.pin(ctx, v, volumemove.Origin{At: volumemove.Place{Node: node, Volume: v.Name}}, query)
}

// moveCopied pins a volume to its heir, which has a copy of it.
func (x *transfer) moveCopied(ctx context.Context, v localVolume) error {
	now := x.first().host.now().UTC()
	place := volumemove.Place{Node: v.heir.name(), Volume: v.Name}
	return x.pin(ctx, v, resource.OriginOf(v.PersistentVolume).CopiedTo(place, now), "")
}

// pin also records the switch to another node.
func (x *transfer) pin(ctx context.Context, v localVolume, origin volumemove.Origin, query string) error {
	node := origin.At.Node
	annotations := map[string]string{handover.MovedFrom: v.old}
	if origin.At != v.place() && !x.tentative {
		follow := origin.Following
		if origin.Filled.IsZero() {
			follow = origin.Replacing
		}
		origin = follow(resource.OriginOf(v.PersistentVolume), x.first().host.now())
		annotations[volumemove.AnnotationOrigin] = origin.String()
	}
	return x.first().patch(ctx, volumesPath+"/"+v.Name+query, map[string]any{
		"metadata": map[string]any{"uid": v.UID, "annotations": annotations},
		"spec":     map[string]any{"nodeAffinity": resource.OnNode(node)},
	})
}

// moveVolumes must precede the start of an agent that takes an old node's name. One of v0.5.0 would
// otherwise create the missing directories.
func (x *transfer) moveVolumes(ctx context.Context, which func(localVolume) bool) error {
	volumes, err := x.volumes(ctx)
	if err != nil {
		return err
	}
	for _, v := range volumes {
		if !which(v) || resource.NodeOfVolume(v.PersistentVolume) == v.heir.name() && v.Annotations[handover.MovedFrom] == v.old {
			continue
		}
		if err := x.move(ctx, v, v.heir.name(), ""); err != nil && !isImmutable(err) { // checkVolumes reports those
			return fmt.Errorf("move %s to node %s: %w", v, v.heir.name(), err)
		}
	}
	return nil
}

func hasHeir(v localVolume) bool { return !v.stays }

// fillVolumes lets the new nodes fill the volumes that they lack from the newest backups.
func (x *transfer) fillVolumes(ctx context.Context) error {
	volumes, err := x.volumes(ctx)
	if err != nil {
		return err
	}
	present, err := arrived(ctx, volumes)
	all := slices.Clone(volumes)
	volumes = slices.DeleteFunc(volumes, func(v localVolume) bool {
		return present[v.Name] || resource.NodeOfVolume(v.PersistentVolume) != v.node()
	})
	if err != nil || len(volumes) == 0 {
		return err
	}
	backups, unlisted := x.awaitCatalog(ctx)
	fills, err := x.fills(ctx)
	if err := errors.Join(err, x.readMembers(ctx, all, present), x.findLater(ctx, volumes, backups)); err != nil {
		return err
	}
	for _, v := range volumes {
		b, saved := volumebackup.NewestOf(backups, &v.owner)
		if saved {
			x.backups[v.claim] = b
		}
		x.absent[v.claim] = true
		x.failures[v.Name] = fills[v.Name].Failures
		isBeingFilled := isFilling(fills[v.Name])
		switch set := x.members.undecided(&v.owner, backups); {
		case isBeingFilled && v.waits(): // an operator has chosen the backup
		case x.later[v.claim] != "" && !isBeingFilled: // checkVolumes reports it
		case unlisted != nil:
			x.refused[v.Name] = fmt.Errorf("its backups cannot be listed: %w", unlisted)
		case set != nil && isBeingFilled: // the operator may have chosen another backup than the newest
		case set != nil:
			x.undecided[v.claim] = set
		case saved && !b.Dump: // an application would take a directory with a dump for an empty one
			x.filled = append(x.filled, b)
			x.lost = append(x.lost, doubtsAbout(v, all, present, backups, time.Now())...)
			x.say("restoring %s on node %s", v, v.node())
			x.refused[v.Name] = x.first().request(ctx, http.MethodPost, volumebackup.PathRestore, volumebackup.RestoreRequest{
				Namespace: b.Namespace, Claim: b.Claim, Snapshot: b.Snapshot, Into: v.owner.Name, InPlace: true,
			}, nil)
		}
	}
	return ctx.Err()
}

// findLater notes the lost volumes of which another node has a copy that may be newer than the backup. A restore has
// asked the nodes already. It also keeps the wait of an earlier command, because only a choice ends that.
func (x *transfer) findLater(ctx context.Context, lacking []localVolume, backups []volumebackup.Backup) error {
	all, errVolumes := listOf[corev1.PersistentVolume](ctx, x.first(), volumesPath)
	nodes, errNodes := x.nodes(ctx)
	if err := errors.Join(errVolumes, errNodes); err != nil {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n corev1.Node) bool { return x.heirs[n.Name] != nil })
	var known, listed []volumemove.Directory
	for i := range all {
		d := claimdata.DirectoryOf(&all[i])
		stays := slices.ContainsFunc(nodes, func(n corev1.Node) bool { return n.Name == d.Node })
		if d.Left != nil && stays && (x.hasAsked == nil || !x.hasAsked(d.Node)) {
			known = append(known, d)
		}
	}
	unmounted := map[string]string{}
	if x.hasAsked == nil {
		copies := x.agentAPI().CopiesOnAll(ctx, nodes)
		for _, node := range slices.Sorted(maps.Keys(copies)) {
			listed = append(listed, copies[node].Directories...)
			if problem := copies[node].Problem; problem != "" {
				unmounted[node] = problem
			}
		}
	}
	e := claimdata.Evidence{Directories: claimdata.Merge(known, listed), Backups: backups, Unmounted: unmounted}
	for _, v := range lacking {
		if v.claim == "" || x.later[v.claim] != "" {
			continue
		}
		on := volumemove.Place{Node: v.node(), Volume: v.Name}
		l := e.Locate(claimdata.Claim{Object: &v.owner, Place: v.place(), Chosen: volumemove.ChosenAt(v.PersistentVolume)})
		if l = withNewest(l); l.Waits() {
			x.later[v.claim] = l.Advice(claimdata.Waiting{Claim: v.claim, On: on, Measure: x.measurer(ctx, true)})
		} else if v.waits() {
			x.later[v.claim] = v.Annotations[volumemove.AnnotationLaterData]
		}
	}
	return nil
}

func isFilling(r volumebackup.Restore) bool { return r.Volume != "" && !r.Done }

// fills are by the name of the volume.
func (x *transfer) fills(ctx context.Context) (map[string]volumebackup.Restore, error) {
	var status volumebackup.Status
	if err := x.first().get(ctx, volumebackup.PathStatus, &status); err != nil && !apierrors.IsNotFound(err) {
		return nil, err
	}
	fills := map[string]volumebackup.Restore{}
	for _, r := range status.Restores {
		fills[r.Volume] = r
	}
	return fills, nil
}

// checkVolumes believes only the directory on the new machine.
func (x *transfer) checkVolumes(ctx context.Context) (results []result, err error) {
	volumes, err := x.volumes(ctx)
	if err != nil || len(volumes) == 0 {
		return nil, err
	}
	fills, errFills := x.fills(ctx)
	present, errPresent := arrived(ctx, volumes)
	if err := errors.Join(errFills, errPresent); err != nil {
		return nil, err
	}
	for _, v := range volumes {
		r := x.judgeVolume(v, present[v.Name], fills[v.Name])
		if advice := x.later[v.claim]; advice != "" && r.verdict != proved && !isFilling(fills[v.Name]) {
			r = newResult(r.subject, lost, "waits for your choice, because %s", advice)
			if err := x.first().annotate(ctx, volumesPath+"/"+v.Name, volumemove.AnnotationLaterData, advice); err != nil {
				return nil, err
			}
		}
		x.unfilled[v.claim] = r.verdict != proved
		results = append(results, r)
	}
	return results, nil
}

func (x *transfer) judgeVolume(v localVolume, present bool, fill volumebackup.Restore) result {
	node, subject := v.node(), v.String()
	b, saved := x.backups[v.claim]
	switch {
	case resource.NodeOfVolume(v.PersistentVolume) != node:
		return newResult(subject, lost, "stays with node %s, because the servers' release cannot move a volume. Its pods stay Pending until you delete the claim", v.old)
	case present && handover.VolumeStateOf(v.Annotations) == handover.VolumeDiverged:
		return newResult(subject, awaited, "is refused by node %s: %s", node, v.Annotations[handover.AnnotationVolumeProblem])
	case present && saved && fill.Volume != "":
		return newResult(subject, proved, "is restored on node %s: %s", node, describeBackup(fill.Backup, time.Now()))
	case present && fill.Volume != "": // by an earlier command, so it may have newer data
		return newResult(subject, proved, "has its directory on node %s, which was filled earlier from the backup of %s", node, fill.Backup.Time.UTC().Format(time.RFC3339))
	case present:
		return newResult(subject, proved, "has its directory on node %s", node)
	case x.refused[v.Name] != nil:
		return newResult(subject, failed, "is not restored: %v", x.refused[v.Name])
	case fill.Error != "" && fill.Failures >= x.failures[v.Name]+2:
		return newResult(subject, failed, "is not restored, and node %s keeps trying: %s", node, fill.Error)
	case fill.Error != "":
		return newResult(subject, awaited, "is not restored yet on node %s: %s", node, fill.Error)
	case x.undecided[v.claim] != nil:
		set := x.undecided[v.claim]
		return newResult(subject, lost, awaitsChoice, set, set.Choice(v.owner.Name, ""))
	case b.Dump:
		return newResult(subject, lost, "has only a dump (%s). Get it with `sheepctl backup restore-volume %s --at %.8s --into %s-dump`, "+
			"accept an empty volume with `sheepctl volume accept %[2]s`, and load the dump", describeBackup(b, time.Now()), v.claim, b.Snapshot, b.Claim)
	case saved:
		r := newResult(subject, awaited, "is being restored on node %s: %s of %s", node, humanize.IBytes(uint64(fill.Progress.Bytes)), humanize.IBytes(uint64(b.Bytes)))
		r.progress = fill.Progress.Bytes
		return r
	}
	place := "local-volumes/" + v.Name + " on node " + node
	if v.heir != nil {
		place = v.heir.host.label + ":" + volumeDirOn(v.heir) + "/" + v.Name
	}
	if v.claim != "" { // the agent does not know when a copy is complete
		place += " and run `sheepctl volume accept " + v.claim + "`"
	}
	otherwise := "accept an empty volume with `sheepctl volume accept " + v.claim + "`"
	if v.claim == "" {
		otherwise = "delete the PersistentVolume"
	}
	return newResult(subject, lost, "has no backup. Put its data into %s, or %s", place, otherwise)
}

// awaitRebuilds keeps the next replacement from taking a volume's last copy.
func (x *transfer) awaitRebuilds(ctx context.Context) error {
	for old, heir := range x.heirs {
		err := awaitReplicas(ctx, x.run, "no node has a second copy yet of", func(r *replica.Record) bool {
			namesOldNode := old != heir.name() && r.On(old) != nil
			if namesOldNode {
				return !r.Needs(old) // otherwise its loss was announced
			}
			rebuilding := r.On(heir.name()) != nil || r.Degraded.IsZero()
			return r.Primary != "" && !r.Redundant() && rebuilding
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// volumeClient runs `sheepctl volume` through the first server.
func (x *transfer) volumeClient(progress io.Writer) (*volumes.Client, error) {
	config := &rest.Config{Host: "https://" + anyServer, UserAgent: "sheepctl"}
	api, err := coreclient.NewForConfigAndClient(config, &http.Client{Transport: x.first().host.transport})
	return &volumes.Client{API: api, Out: progress, Progress: progress, Timeout: x.Timeout}, err
}

// usersOf returns the pods that need a volume's claim.
func usersOf(v localVolume, pods []corev1.Pod) []corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(pod corev1.Pod) bool {
		return !wire.PodActive(&pod) || !claims(pod, *v.PersistentVolume)
	})
}

// withNewest makes the newest directory a candidate, for a claim that has not got it.
func withNewest(l claimdata.Location) claimdata.Location {
	if l.Newest != nil {
		l.Candidates = []volumemove.Directory{*l.Newest}
	}
	return l
}

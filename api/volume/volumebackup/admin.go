package volumebackup

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire"
)

// These paths are for administrators.
const (
	// PathStatus responds to a GET with a Status. It takes ParamWatch.
	PathStatus = wire.PathPrefix + "volume-backups"
	// PathCatalog responds to a GET with the cluster's list of Backup, the newest first. It is read
	// from the target, so it has those that are newer than a restored state.
	PathCatalog = PathStatus + "/catalog"
	// PathNow takes a POST of a NowRequest, and responds with a Requested. 422 is a refusal.
	PathNow = PathStatus + "/now"
	// PathRestore takes a POST of a RestoreRequest, and responds with a Restore. 422 is a refusal.
	// It also works before a restored cluster is confirmed.
	PathRestore = PathStatus + "/restore"
	// PathForget takes a POST of a ForgetRequest, and responds with a Forgotten. 422 is a refusal.
	PathForget = PathStatus + "/forget"
	// PathRead, followed by Backup.Repository, serves restic's REST protocol for reading.
	PathRead = PathStatus + "/read/"
)

// Backup is a snapshot that the servers have recorded as consistent.
type Backup struct {
	Cluster   string    `json:"cluster"`
	Namespace string    `json:"namespace"`
	Claim     string    `json:"claim"`
	Time      time.Time `json:"time"`
	// ClaimUID is empty for a backup by v0.5.0 whose claim is not known; see Owner.
	ClaimUID types.UID `json:"claimUID,omitempty"`
	// Revision is that of the cluster's state at Time. It orders backups, as no clock moves it back.
	Revision uint64 `json:"revision"`
	// Repository is a path below the target.
	Repository string `json:"repository"`
	Snapshot   string `json:"snapshot"`
	Bytes      int64  `json:"bytes"`
	// Dump says that it holds one file, the output of a pod's dump command, instead of the volume's files.
	Dump bool `json:"dump,omitempty"`
	// Group is the same for the GroupSize backups that one node has made of one instant.
	Group     string `json:"group"`
	GroupSize int    `json:"groupSize"`
	// Cut is the same for the backups that several nodes have made of one instant. It is empty for all others.
	Cut string `json:"cut,omitempty"`
}

// Newest returns the backup to restore for each "namespace/claim", from a list with the newest
// first. It prefers one whose group is complete, so that the volumes of a pod match.
// It goes by the name alone. For a certain claim, use NewestOf.
func Newest(backups []Backup) map[string]Backup {
	complete := inCompleteGroup(backups)
	newest := map[string]Backup{}
	for _, b := range backups {
		name := b.Namespace + "/" + b.Claim
		chosen, found := newest[name]
		if !found || !complete(chosen) && complete(b) {
			newest[name] = b
		}
	}
	return newest
}

// NowRequest asks for a backup of one claim. The claims that are always saved together with it get one too.
type NowRequest struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
}

// Requested says that a claim is Pending. The backup that was asked for is no older than Time.
type Requested struct {
	UID  types.UID `json:"uid"`
	Time time.Time `json:"time"`
}

// RestoreRequest asks for a new volume with the data of a backup. Repeating it while that volume
// is being filled changes nothing.
type RestoreRequest struct {
	Namespace string `json:"namespace"`
	// Claim is the one whose backup is restored. It need not exist any more.
	Claim string `json:"claim"`
	// Snapshot is that of a Backup; empty means Newest, and is refused if several claims have had the name.
	Snapshot string `json:"snapshot,omitempty"`
	// Into is the claim that gets the volume: a name in Namespace, or "namespace/name". Empty means Claim.
	// If it does not exist, the caller creates it from Restore.Manifest.
	Into string `json:"into,omitempty"`
	// Replace allows Into to exist. It is Pending from then until the new volume is filled. Its old
	// volume is retained if that volume's node exists. Pods that run already keep the old data.
	Replace bool `json:"replace,omitempty"`
	// InPlace makes no new volume: the node of Into's present one fills it if its directory is missing.
	InPlace bool `json:"inPlace,omitempty"`
	// Chosen says that an operator wants this backup, even if newer data exists.
	Chosen bool `json:"chosen,omitempty"`
	// Node gets the volume, and may join later. Empty means the node that had it if that is ready, or else another.
	Node string `json:"node,omitempty"`
	// Placement has the node selector, affinity and tolerations of a pod that will use the claim and does not exist yet.
	// They limit the choice for an empty Node, as do those of the claim's present pods.
	Placement *corev1.PodSpec `json:"placement,omitempty"`
}

// Target returns the claim that gets the volume.
func (r RestoreRequest) Target() types.NamespacedName {
	if namespace, name, qualified := strings.Cut(r.Into, "/"); qualified {
		return types.NamespacedName{Namespace: namespace, Name: name}
	}
	return types.NamespacedName{Namespace: r.Namespace, Name: cmp.Or(r.Into, r.Claim)}
}

// IsCopy reports whether another claim gets the volume than the one that was saved.
func (r RestoreRequest) IsCopy() bool {
	return r.Target() != types.NamespacedName{Namespace: r.Namespace, Name: r.Claim}
}

// Restore is a volume that is being filled, or recently was. A failure is retried until the volume is deleted.
type Restore struct {
	Volume   string   `json:"volume"` // the new PersistentVolume
	Into     string   `json:"into"`   // the name of a claim; see Target
	Node     string   `json:"node"`
	Backup   Backup   `json:"backup"`
	Progress Progress `json:"progress,omitzero"`
	Done     bool     `json:"done,omitempty"`
	Error    string   `json:"error,omitempty"` // of the last attempt
	Failures int      `json:"failures,omitempty"`
	// IntoNamespace is the namespace of Into, which may differ from that of Backup.
	IntoNamespace string `json:"intoNamespace,omitempty"`
	// Retained is the volume that Into had before, if it was kept.
	Retained string `json:"retained,omitempty"`
	// Manifest is the JSON of the claim to create. Only the response to a RestoreRequest has it.
	Manifest []byte `json:"manifest,omitempty"`
}

// Target returns the claim that gets the volume.
func (r Restore) Target() types.NamespacedName {
	return types.NamespacedName{Namespace: r.IntoNamespace, Name: r.Into}
}

// ForgetRequest asks for the removal of all backups of a deleted claim.
type ForgetRequest struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	// Owner is Backup.Owner.
	Owner string `json:"owner"`
	// DryRun only checks that the backups may be removed.
	DryRun bool `json:"dryRun,omitempty"`
}

// Forgotten is what one ForgetRequest has done within a few seconds. Repeat the request until Done is set.
type Forgotten struct {
	Files int  `json:"files"`
	Done  bool `json:"done"`
}

// Status is the state of all claims' backups.
type Status struct {
	Enabled bool `json:"enabled"`
	// Paused says that no backups are made, because the cluster was restored and that is not confirmed.
	Paused   bool      `json:"paused,omitempty"`
	Claims   []Claim   `json:"claims"`
	Restores []Restore `json:"restores"`
	// TargetInside names the object that leads from the S3 endpoint to pods of this cluster. It is empty for any other target.
	TargetInside string `json:"targetInside,omitempty"`
}

// Claim is the state of one bound claim's backups.
type Claim struct {
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	UID       types.UID `json:"uid,omitempty"`
	Node      string    `json:"node,omitempty"`
	// OptedOut is set by AnnotationBackup. Unsupported says that the volume is not a local one.
	OptedOut    bool `json:"optedOut,omitempty"`
	Unsupported bool `json:"unsupported,omitempty"`
	// HoldsTarget says that it counts as OptedOut because the S3 server of the backups has its data there.
	HoldsTarget bool `json:"holdsTarget,omitempty"`
	// Newest is when its newest backup in the present target was made.
	Newest time.Time     `json:"newest,omitzero"`
	Bytes  int64         `json:"bytes,omitempty"`
	Pause  time.Duration `json:"pauseNanos,omitempty"`
	// Pending says that no backup has been saved or has failed since the schedule's last change, or a NowRequest.
	Pending  bool     `json:"pending,omitempty"`
	Running  bool     `json:"running,omitempty"`
	Progress Progress `json:"progress,omitzero"`
	Overdue  bool     `json:"overdue,omitempty"` // two backups were missed
	Error    string   `json:"error,omitempty"`   // of the last attempt
	NoRestic bool     `json:"noRestic,omitempty"`
	Warning  string   `json:"warning,omitempty"` // about its check and retention
	Note     string   `json:"note,omitempty"`    // the same, but no fault
	// Damage names its earlier backups that share damaged data, until they expire.
	Damage string `json:"damage,omitempty"`
	// RestoreError says why its node's trial restore of the newest backup has failed.
	RestoreError string `json:"restoreError,omitempty"`
	// LastFull is set while the newest backup is almost nothing beside this earlier one; see Fuller.
	LastFull Backup `json:"lastFull,omitzero"`
	// Apart says why its newest backup does not show the same instant as those of the other members of Set.
	// Both are empty if the set has opted out of that.
	Set   string `json:"set,omitempty"`
	Apart string `json:"apart,omitempty"`
}

// Shrinkage describes LastFull, or is "" if there is none.
func (c Claim) Shrinkage() string {
	if c.LastFull.Snapshot == "" {
		return ""
	}
	return fmt.Sprintf("its backup has shrunk from %s to %s; the last full one, %.8s of %s, is kept",
		humanize.IBytes(uint64(c.LastFull.Bytes)), humanize.IBytes(uint64(c.Bytes)),
		c.LastFull.Snapshot, c.LastFull.Time.Format(time.RFC3339))
}

// RestoringSuffix ends the name in the claimRef of a volume that is being filled. No claim can have
// such a name, so none is bound to it.
const RestoringSuffix = " (restoring)"

package volumes

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/fsm"
)

// These resources hold JSON. The Kubernetes API never serves them, and they are encrypted at rest.
const (
	// recordResource has a record under NAMESPACE/CLAIM.
	recordResource = "volumebackups.shepherd.internal"
	// taskResource has a task under NODE/backup, or NODE/fill/VOLUME for a restore.
	taskResource = "volumetasks.shepherd.internal"
)

const (
	claimResource  = "persistentvolumeclaims"
	volumeResource = "persistentvolumes"
)

// stored is what records and tasks share.
type stored struct {
	Version int `json:"version"`

	key    fsm.Key
	object *fsm.Object // nil for a new one
}

func (s *stored) base() *stored { return s }

type storable interface{ base() *stored }

// repository is a vault.Repository without its store.
type repository struct {
	Path string     `json:"path"`
	Key  restic.Key `json:"key"`
}

func (r repository) in(store vault.Store) *vault.Repository {
	return &vault.Repository{Store: store, Path: r.Path, Key: r.Key}
}

// failure is that of the last attempt.
type failure struct {
	Error    string    `json:"error,omitempty"`
	NoRestic bool      `json:"noRestic,omitempty"`
	Failures int       `json:"failures,omitempty"` // in a row
	Failed   time.Time `json:"failed,omitzero"`
}

func (f *failure) fail(now time.Time, message string, noRestic bool) {
	*f = failure{Error: storedMessage(message), NoRestic: noRestic, Failures: f.Failures + 1, Failed: now.UTC()}
}

// record is the state of one claim's backups.
type record struct {
	stored
	failure
	ClaimUID types.UID `json:"claimUID"`
	// Repository is valid while Scope is that of the schedule.
	Repository repository `json:"repository,omitzero"`
	Scope      string     `json:"scope,omitempty"`
	// Attempted is the revision of the schedule at the start of the last attempt that has ended.
	Attempted uint64 `json:"attempted,omitempty"`
	// Requested is the revision from which on an attempt serves the last request for this claim alone, or 0.
	Requested uint64 `json:"requested,omitempty"`

	Newest volumebackup.Backup `json:"newest,omitzero"`
	Target string              `json:"target,omitempty"` // that has Newest
	Pause  time.Duration       `json:"pauseNanos,omitempty"`
	// Apart says why Newest was saved apart from the other members of Set.
	Set   string `json:"set,omitempty"`
	Apart string `json:"apart,omitempty"`
	// RestoreError is that of the node's trial restore of Newest.
	RestoreError string `json:"restoreError,omitempty"`
	// LastFull is set if Newest has shrunk to almost nothing.
	LastFull volumebackup.Backup `json:"lastFull,omitzero"`
	// Unchecked says that Newest awaits its check, and the removal of old backups.
	Unchecked bool `json:"unchecked,omitempty"`
	// WasRequested says that an operator has asked for Newest, so its check reads more of the data back.
	WasRequested bool        `json:"wasRequested,omitempty"`
	Scrub        vault.Scrub `json:"scrub,omitzero"`
	// Pruned is the size of the repository after its latest prune.
	Pruned vault.Usage `json:"pruned,omitzero"`
	// Damaged are the revisions of the latest backups that have failed their check.
	Damaged []uint64 `json:"damaged,omitempty"`
	// Spoiled are the paths of the damaged repositories that still have backups.
	Spoiled []string `json:"spoiled,omitempty"`
	// Damage describes those backups.
	Damage  string `json:"damage,omitempty"`
	Warning string `json:"warning,omitempty"`
	Note    string `json:"note,omitempty"`
}

// endAttempt takes the revisions of the schedule and of the store at the attempt's start.
func (r *record) endAttempt(schedule, revision uint64) {
	r.Attempted = schedule
	if revision >= r.Requested {
		r.Requested = 0
	}
}

// task is a volumebackup.Task with what only servers may know.
type task struct {
	stored
	Kind volumebackup.Kind `json:"kind"`
	Node string            `json:"node"`
	// ID is empty while a restore waits for its next attempt, and when it is done.
	ID       string       `json:"id,omitempty"`
	Password string       `json:"password,omitempty"`
	Volumes  []taskVolume `json:"volumes"`
	// Time and Revision are those of the start; for a restore that is done, Time is that of its end.
	Time     time.Time `json:"time"`
	Revision uint64    `json:"revision,omitempty"`

	// These are for a backup.
	Scope            string `json:"scope,omitempty"`
	ScheduleRevision uint64 `json:"scheduleRevision,omitempty"`
	membership

	// These are for a restore.
	failure
	Backup   volumebackup.Backup `json:"backup,omitzero"`
	Retained string              `json:"retained,omitempty"`
	Done     bool                `json:"done,omitempty"`
}

// membership says how a backup relates to those of the other members of a set.
type membership struct {
	// Set is empty unless other tasks save members too.
	Set string `json:"set,omitempty"`
	// Nodes are those whose tasks of the same Revision form a cut. Without any, the members are saved apart.
	Nodes []string `json:"nodes,omitempty"`
	// Apart says why. It is empty if the set has opted out.
	Apart string `json:"apart,omitempty"`
}

type taskVolume struct {
	Name       string     `json:"name"`
	Namespace  string     `json:"namespace"`
	Claim      string     `json:"claim"`
	Repository repository `json:"repository"`
	Snapshot   string     `json:"snapshot,omitempty"`
}

func (v taskVolume) claimName() string { return v.Namespace + "/" + v.Claim }

func decode(o *fsm.Object, into storable) error {
	if err := json.Unmarshal(o.Data, into); err != nil || into.base().Version != 1 {
		return fmt.Errorf("a newer release has written %s: upgrade this server", o.Key)
	}
	into.base().key, into.base().object = o.Key, o
	return nil
}

// readRecord returns an empty record for a claim that has none, or only that of an earlier namesake.
func readRecord(view *fsm.View, name string, uid types.UID) (*record, error) {
	key := fsm.Key{Resource: recordResource, Name: name}
	r, o := &record{}, view.Get(key)
	if o != nil {
		if err := decode(o, r); err != nil {
			return nil, err
		}
	}
	if r.ClaimUID != uid {
		r = &record{stored: stored{key: key, object: o}, ClaimUID: uid}
	}
	return r, nil
}

func taskKey(node, name string) fsm.Key {
	return fsm.Key{Resource: taskResource, Name: node + "/" + name}
}

// readTasks returns the tasks of a node, or of all for "".
func readTasks(view *fsm.View, node string) (tasks []*task, err error) {
	prefix := strings.TrimPrefix(node+"/", "/")
	for o := range view.ListAfter(taskResource, "", fsm.Key{Resource: taskResource, Name: prefix}) {
		if !strings.HasPrefix(o.Key.Name, prefix) {
			break
		}
		t := new(task)
		if err := decode(o, t); err != nil {
			return nil, err
		}
		tasks = append(tasks, t)
	}
	return tasks, nil
}

// unchanged makes the change depend on an object, or on its absence if it is nil.
func (c *change) unchanged(key fsm.Key, o *fsm.Object) {
	if o == nil {
		c.Pre = append(c.Pre, fsm.Precondition{Key: key, Absent: true})
	} else {
		c.Pre = append(c.Pre, fsm.Precondition{Key: key, Revision: o.Modified})
	}
}

func (c *change) write(key fsm.Key, old *fsm.Object, uid types.UID, data []byte, err error) {
	c.unchanged(key, old)
	op := fsm.Op{Verb: fsm.Create, Key: key, UID: string(uid), Data: data}
	if old != nil {
		op.Verb, op.UID = fsm.Update, old.UID
	}
	c.Ops, c.err = append(c.Ops, op), errors.Join(c.err, err)
}

func (c *change) save(s storable) {
	s.base().Version = 1
	data, err := json.Marshal(s)
	c.write(s.base().key, s.base().object, uuid.NewUUID(), data, err)
}

func (c *change) remove(o *fsm.Object) {
	c.unchanged(o.Key, o)
	c.Ops = append(c.Ops, fsm.Op{Verb: fsm.Delete, Key: o.Key, UID: o.UID})
}

type object interface {
	runtime.Object
	metav1.Object
}

// saveObject creates or updates a claim or volume as of the view.
func (c *change) saveObject(view *fsm.View, groupResource string, obj object) {
	key := fsm.Key{Resource: groupResource, Namespace: obj.GetNamespace(), Name: obj.GetName()}
	data, err := resource.Encode(obj)
	c.write(key, view.Get(key), obj.GetUID(), data, err)
	c.Ops[len(c.Ops)-1].Deleting = obj.GetDeletionTimestamp() != nil
}

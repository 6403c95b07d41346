// Package volumebackup is the protocol of volume backups: between servers and nodes in node.go,
// and between servers and administrators in admin.go. Errors are a wire.Error.
//
// Each claim has a restic repository in the schedule's target. A node watches its tasks, and runs
// restic against a server, which relays to the target for as long as the task lasts:
//
//	GET  PathTasks               the node's tasks; see ParamWatch
//	POST PathTasks               a Report: at the start, every ReportInterval, and at the end
//	     Volume.Repository + …   restic's REST protocol
//
// 410 means that the task is over: the node stops it, and does not report again.
package volumebackup

import (
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// PathTasks responds to a node's GET with a list of Task, and takes a POST of a Report.
	PathTasks = wire.PathPrefix + "volume-tasks"
	// PathRelay is the prefix of Volume.Repository. An upload needs a Content-Length. It should have
	// a Content-MD5, which buckets with object lock require.
	PathRelay = wire.PathPrefix + "volume-relay/"
)

// ParamWatch in a GET of PathTasks or PathStatus keeps the response open for WatchDuration. The server sends one JSON
// value at once, and another one whenever that may have changed.
const ParamWatch = "watch"

const (
	// PollInterval is how often a node that has a local PersistentVolume asks for tasks.
	PollInterval = 3 * time.Second
	// WatchDuration lets each watch of a node last until its next one. It is short, because only a new request
	// proves that the server is not cut off from the others.
	WatchDuration = PollInterval
	// ReportInterval is how often a node reports on a task. One that stays silent for minutes fails.
	ReportInterval = 2 * time.Second
)

// AnnotationCommand on a pod is a JSON array, or else a line for sh. Its output is stored instead of a volume's files.
const AnnotationCommand = "shepherd.io/backup-command"

// AnnotationBackup with the value "false" excludes a claim from backups.
const AnnotationBackup = "shepherd.io/backup"

// Kind is what a task does.
type Kind string

// The kinds of tasks.
const (
	// KindBackup copies all of the task's volumes at one instant. They are those that pods share.
	KindBackup Kind = "backup"
	// KindFill writes a snapshot into one new volume, whose directory must appear whole or not at
	// all. Its claim is bound only afterwards, so no pod can mount it meanwhile.
	KindFill Kind = "fill"
)

// Task is work for one node. It is listed until a server has accepted its last Report, so an agent
// that restarts begins it again. A retry after a failure has a new ID.
type Task struct {
	ID      string   `json:"id"`
	Kind    Kind     `json:"kind"`
	Volumes []Volume `json:"volumes"`
	// Set names the set whose members the backup is of, if other tasks save members too. See cut.go.
	Set string `json:"set,omitempty"`
}

// Volume is a local PersistentVolume and its repository, which exists already.
type Volume struct {
	Name      string `json:"name"`
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	// Repository is a path on any server, and ends in a slash.
	Repository string `json:"repository"`
	// Password opens the repository during this task.
	Password string `json:"password"`
	// Snapshot is the full ID of what to restore, or for a backup that of its parent, if there is one.
	Snapshot string `json:"snapshot,omitempty"`
	// Bytes is the size of the files in Snapshot.
	Bytes int64 `json:"bytes,omitempty"`
}

// Report is the progress or the result of a task. A node repeats the result until it gets 2xx or 410.
type Report struct {
	Task     string   `json:"task"`
	Progress Progress `json:"progress,omitzero"`
	// Position makes the response a Meeting.
	Position *Position `json:"position,omitempty"`
	// Done ends the task: with an Error, or else with success.
	Done  bool   `json:"done,omitempty"`
	Error string `json:"error,omitempty"`
	// NoRestic says that the cause of Error is a missing or outdated restic.
	NoRestic bool `json:"noRestic,omitempty"`
	// Restic is the version of the node's restic, if it has one.
	Restic string `json:"restic,omitempty"`
	// Snapshots has one entry for each volume of a backup that is complete and consistent.
	Snapshots []Snapshot `json:"snapshots,omitempty"`
	// RestoreError says why the node's trial restore of a new snapshot has failed. The Snapshots count anyway.
	RestoreError string `json:"restoreError,omitempty"`
	// Pause is how long the pods were frozen.
	Pause time.Duration `json:"pauseNanos,omitempty"`
	// Cut is the ID of the cut that the Snapshots show. Apart says why the members were saved apart.
	Cut   string `json:"cut,omitempty"`
	Apart string `json:"apart,omitempty"`
}

// Progress is how far a task has come.
type Progress struct {
	Step  string `json:"step,omitempty"` // such as "copying" or "uploading"
	Bytes int64  `json:"bytes,omitempty"`
	Total int64  `json:"total,omitempty"`
}

// Snapshot is the result of a backup for one volume.
type Snapshot struct {
	Volume string `json:"volume"`
	ID     string `json:"id"`    // 64 hexadecimal digits
	Bytes  int64  `json:"bytes"` // of its files
	// Time is its instant, by the node's clock. Servers believe it only within the time of the task.
	Time time.Time `json:"time,omitzero"`
	// Dump says that it holds the output of a pod's dump command instead of the volume's files.
	Dump bool `json:"dump,omitempty"`
}

package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shepherd-project/shepherd/fsm"
)

// The kinds of targets.
const (
	KindLocal     = "local"      // a server's data directory
	KindS3        = "s3"         // the S3 target of the cluster's schedule
	KindDirectory = "directory"  // the directory of the cluster's schedule
	KindFlags     = "backup-dir" // the directory of a server's own settings
	// KindDeleted is that of an Entry with the last state of a deleted namespace, in a server's data directory.
	KindDeleted = "deleted-namespace"

	kindImages = "images" // the imported images in the S3 target or the directory
)

// Report is the state of a cluster's scheduled backups.
type Report struct {
	ClusterID string       `json:"clusterID"`
	Now       time.Time    `json:"now"` // the cluster time
	Summary   string       `json:"summary"`
	Schedule  ScheduleInfo `json:"schedule"`
	Targets   []Target     `json:"targets"`
	Backups   []Entry      `json:"backups"` // the newest first
	Problems  []Problem    `json:"problems"`
	// Deleted has each server's last states of the namespace in QueryDeleted.
	Deleted []Entry `json:"deleted,omitempty"`
	// Rehearsal says that the cluster is a test restore, which never writes to its target.
	Rehearsal bool `json:"rehearsal,omitempty"`
	// Silent names the servers that did not respond.
	Silent []string `json:"silent,omitempty"`
	// Pending says that the backups after the schedule's last change have neither been saved nor failed yet.
	Pending bool `json:"pending,omitempty"`
}

// ScheduleInfo is the cluster's schedule without its secrets.
type ScheduleInfo struct {
	Interval  time.Duration `json:"intervalNanos"` // 0: off
	Keep      int           `json:"keep"`
	KeepDays  int           `json:"keepDays,omitempty"`
	KeepWeeks int           `json:"keepWeeks,omitempty"`
	Target    string        `json:"target,omitempty"` // an s3:// URL or a directory, in addition to the servers' disks
	Endpoint  string        `json:"endpoint,omitempty"`
	Region    string        `json:"region,omitempty"`
	Volumes   bool          `json:"volumes,omitempty"` // with volumes and imported images
	Revision  uint64        `json:"revision"`          // of its last change; 0 if the cluster never had one
}

// String describes the interval and the retention.
func (s ScheduleInfo) String() string {
	if s.Interval == 0 {
		return "off"
	}
	interval := s.Interval.String()
	if strings.HasSuffix(interval, "m0s") {
		interval = strings.Replace(strings.TrimSuffix(interval, "0s"), "h0m", "h", 1)
	}
	return fmt.Sprintf("every %s, keep %s", interval, Keep{Newest: s.Keep, Days: s.KeepDays, Weeks: s.KeepWeeks})
}

// Target is the state of a place for backups, from the server that writes to it.
type Target struct {
	Server   string    `json:"server"`
	Kind     string    `json:"kind"`
	Location string    `json:"location"`
	Newest   time.Time `json:"newest,omitzero"` // of its intact backups
	Revision uint64    `json:"revision,omitempty"`
	Error    string    `json:"error,omitempty"` // of the last attempt
	Warning  string    `json:"warning,omitempty"`
	Overdue  bool      `json:"overdue"` // two backups were missed
	// Note says why retention frees no space there. That may be intended, so it is no Problem.
	Note string `json:"note,omitempty"`
}

// Entry is a scheduled backup, as its name describes it.
type Entry struct {
	Name     string    `json:"name"`
	Cluster  string    `json:"cluster"`
	Created  time.Time `json:"created"`
	Revision uint64    `json:"revision"`
	Bytes    int64     `json:"bytes"`
	Kind     string    `json:"kind"`
	Server   string    `json:"server,omitempty"` // that can read it; any, if empty
	Location string    `json:"location"`
}

// Problem is a warning, or a failure.
type Problem struct {
	Failed  bool   `json:"failed"`
	Subject string `json:"subject"`
	Kind    string `json:"kind,omitempty"` // of the target, if it is about one
	Message string `json:"message"`
	Remedy  string `json:"remedy"`
}

func entriesOf(saved []savedBackup, kind, server, location string) []Entry {
	entries := []Entry{}
	for _, b := range saved {
		if !b.begun {
			entries = append(entries, Entry{Name: b.name, Cluster: b.cluster, Created: b.made, Revision: b.revision, Bytes: b.size, Kind: kind, Server: server, Location: location})
		}
	}
	sortEntries(entries)
	return entries
}

func sortEntries(entries []Entry) {
	slices.SortStableFunc(entries, func(a, b Entry) int {
		return cmp.Or(b.Created.Compare(a.Created), cmp.Compare(b.Revision, a.Revision), cmp.Compare(a.Location, b.Location))
	})
}

// newestOf goes by revision, because a clock may have been wrong. It fails if more than one cluster
// has written the entries. A restored copy counts as another cluster if its original went on.
func newestOf(entries []Entry) (Entry, error) {
	if len(entries) == 0 {
		return Entry{}, errors.New("it holds no backup")
	}
	newest := slices.MaxFunc(entries, func(a, b Entry) int { return cmp.Or(cmp.Compare(a.Revision, b.Revision), a.Created.Compare(b.Created)) })
	restored := newest.Created
	for _, e := range entries {
		if e.Epoch() == newest.Epoch() && e.Created.Before(restored) {
			restored = e.Created
		}
	}
	for _, e := range entries {
		if e.Cluster != newest.Cluster {
			return Entry{}, errors.New("it holds the backups of several clusters")
		}
		if e.Epoch() < newest.Epoch() && e.Created.After(restored) {
			return Entry{}, errors.New("it holds the backups of a restored cluster, and later ones of its original")
		}
	}
	return newest, nil
}

// Epoch is the backup's restore epoch.
func (e Entry) Epoch() uint64 { return e.Revision >> fsm.EpochBits }

// heldReason is the Error of a target that waits for the confirmation of a restore.
const heldReason = "the cluster was restored or recovered, and that is not confirmed"

// remedies are for a target that fails, by its kind.
var remedies = map[string]string{
	KindLocal:     "free some space on the disk of --data-dir, or correct the cause; the server retries every minute",
	KindS3:        "repair the S3 server, or change the target, its keys or --keep with `sheepctl backup schedule`; the leader retries every minute",
	KindDirectory: "make the directory writable on all servers, or change the target with `sheepctl backup schedule --to`; the leader retries every minute",
	kindImages:    "correct the cause, or install restic on all servers if that is missing; the leader retries, and `sheepctl backup now` does so at once",
	KindFlags:     "check --backup-dir and --backup-passphrase-file; meanwhile run `sheepctl backup save FILE`",
}

// judge fills in the summary, and the problems of the targets.
func (r *Report) judge() {
	var newest, newestRemote time.Time
	for _, t := range r.Targets {
		last := "it has none yet"
		if !t.Newest.IsZero() {
			last = "its newest is " + r.age(t.Newest) + " old"
		}
		p := Problem{Failed: true, Subject: "server/" + t.Server, Kind: t.Kind, Remedy: remedies[t.Kind]}
		switch {
		case t.Error == heldReason:
			p.Kind, p.Message = "", fmt.Sprintf("backups to %s are paused: %s", t.Location, t.Error) // the target is not at fault
			p.Remedy = "if the original cluster is gone, run `sheepctl cluster confirm-restore`; a rehearsal needs no action"
		case exposureRemedy(t.Error) != "":
			p.Message = fmt.Sprintf("backups to %s are paused: %s", t.Location, t.Error)
			p.Remedy = exposureRemedy(t.Error)
		case t.Error != "":
			p.Message = fmt.Sprintf("backups to %s fail: %s", t.Location, t.Error)
		case t.Overdue:
			p.Message = fmt.Sprintf("backups to %s are overdue, and %s", t.Location, last)
			p.Remedy = "the target may be too slow for the interval: see the log of " + t.Server
		case t.Warning != "" && t.Kind == kindImages:
			p.Failed, p.Message, p.Remedy = false, t.Location+": "+t.Warning, "correct that, and run `sheepctl backup now`"
		case t.Warning != "":
			p.Failed, p.Message = false, t.Location+": "+t.Warning
			p.Remedy = "make space or correct the permissions there, or keep fewer with `sheepctl backup schedule --keep N`. " +
				"The next backup ends this warning, and `sheepctl backup now` makes one"
		}
		if p.Message != "" {
			r.Problems = append(r.Problems, p)
		}
		if t.Newest.After(newest) {
			newest = t.Newest
		}
		if t.Kind == KindS3 || t.Kind == KindDirectory {
			newestRemote = t.Newest
		}
	}
	switch {
	case r.Schedule.Interval == 0 && len(r.Targets) == 0:
		r.Summary = "off; turn them on with `sheepctl backup schedule --interval 6h`"
		return
	case r.Schedule.Interval == 0:
		r.Summary = "only to --backup-dir"
	case r.Schedule.Target != "":
		r.Summary, newest = fmt.Sprintf("%s, on the servers and in %s", r.Schedule, r.Schedule.Target), newestRemote
	default:
		r.Summary = r.Schedule.String() + ", on the servers"
	}
	if newest.IsZero() {
		r.Summary += "; the newest is unknown"
	} else {
		r.Summary += "; the newest is " + r.age(newest) + " old"
	}
}

func (r *Report) age(t time.Time) string { return duration.HumanDuration(max(0, r.Now.Sub(t))) }

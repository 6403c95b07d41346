// Package restic runs the program restic against a repository that the servers relay.
package restic

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// DataDir is the only entry at the top of a snapshot. restic would not store the owner and mode of ".".
const DataDir = "data"

const versionTimeout = 30 * time.Second

// ErrUnavailable is returned if restic is missing, broken or too old.
var ErrUnavailable = errors.New("install restic 0.14 or later on the node")

// Program is an installed restic.
type Program struct {
	Version      string
	path         string
	major, minor int
}

// Find looks for restic in PATH. If it is too old, the Program has its version.
func Find(ctx context.Context) (Program, error) {
	path, err := exec.LookPath("restic")
	if err != nil {
		return Program{}, fmt.Errorf("restic is not in the agent's PATH: %w", ErrUnavailable)
	}
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, path, "version")
	cmd.WaitDelay = time.Second
	out, err := cmd.Output()
	if err != nil {
		return Program{}, fmt.Errorf("%s version: %v: %w", path, err, ErrUnavailable)
	}
	p := Program{path: path}
	_, err = fmt.Sscanf(string(out), "restic %s", &p.Version)
	if err == nil {
		_, err = fmt.Sscanf(p.Version, "%d.%d", &p.major, &p.minor)
	}
	switch {
	case err != nil:
		return Program{}, fmt.Errorf("%s gives its version as %.60q: %w", path, strings.TrimSpace(string(out)), ErrUnavailable)
	case !p.atLeast(0, 14):
		return p, fmt.Errorf("%s is version %s: %w", path, p.Version, ErrUnavailable)
	}
	return p, nil
}

func (p Program) atLeast(major, minor int) bool {
	return p.major > major || p.major == major && p.minor >= minor
}

// RestoresHoles reports whether a restore needs no disk space for the holes of sparse files.
func (p Program) RestoresHoles() bool { return p.atLeast(0, 15) }

// Job is one run of restic.
type Job struct {
	// Relay sends requests to a server. Repository is the path there, and ends in a slash.
	Relay                http.RoundTripper
	Repository, Password string
	// TempDir is created for restic's cache and temporary files. For a restore, it must be in Dir.
	TempDir string
	// TempInMemory keeps those files off a disk that has no room for them.
	TempInMemory bool
	// Dir holds DataDir.
	Dir string
	// Trial limits a restore to DataDir itself, without its content.
	Trial bool
	// Group is created for the process, and removed afterwards.
	Group cgroup.Group
	// Progress gets the bytes that are done, and their total if that is known.
	Progress func(done, total int64)
}

// Snapshot is a complete backup.
type Snapshot struct {
	ID    string
	Bytes int64
}

// Backup stores DataDir, which must not change meanwhile, as a snapshot of that time.
func (p Program) Backup(ctx context.Context, j Job, at time.Time) (Snapshot, error) {
	// --force reads every file: the timestamps of a copy prove nothing.
	return p.backup(ctx, &proxy{Job: j}, mounts{}, at, "--force")
}

// View is treecopy.View. Its inode numbers and ctimes prove a file unchanged.
type View interface {
	// FileSystem returns a file system for one run of restic.
	FileSystem() fuse.RawFileSystem
	// Err says why a read has failed, or is nil.
	Err() error
}

// BackupView is Backup with a View in place of DataDir. It reads only the files that the parent lacks;
// an empty parent means the claim's newest backup. If some files cannot be read, it returns the
// View's error, and a snapshot of the others as the parent for another attempt.
func (p Program) BackupView(ctx context.Context, j Job, at time.Time, view View, parent string) (Snapshot, error) {
	dir := filepath.Join(j.Dir, DataDir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return Snapshot{}, err
	}
	newMounts := func() mounts { return mounts{fuse: view.FileSystem(), fuseDir: dir} }
	relay := &proxy{Job: j, only: parent}
	snapshot, err := p.backup(ctx, relay, newMounts(), at)
	unexplained := err != nil && ctx.Err() == nil && relay.lastFailure() == nil
	incomplete := func() bool { return view.Err() != nil && relay.savedSnapshot() != "" }
	if unexplained && !incomplete() && relay.readSnapshot.Load() {
		// The parent may be damaged. The leader finds that out when it checks a new snapshot.
		relay = &proxy{Job: j}
		snapshot, err = p.backup(ctx, relay, newMounts(), at, "--force")
	}
	if incomplete() {
		return Snapshot{ID: relay.savedSnapshot()}, view.Err()
	}
	return snapshot, err
}

func (p Program) backup(ctx context.Context, relay *proxy, m mounts, at time.Time, flags ...string) (Snapshot, error) {
	var summary struct {
		Type      string `json:"message_type"`
		Done      int64  `json:"bytes_done"`
		Total     int64  `json:"total_bytes"`
		Processed int64  `json:"total_bytes_processed"`
		ID        string `json:"snapshot_id"`
	}
	args := append([]string{"backup", "--json", "--host", "shepherd", "--time", at.UTC().Format(time.DateTime)}, flags...)
	err := p.run(ctx, relay, m, append(args, DataDir), func(line []byte) {
		if json.Unmarshal(line, &summary) == nil && summary.Type == "status" {
			relay.Progress(summary.Done, summary.Total)
		}
	})
	if err != nil {
		return Snapshot{}, err
	}
	id := relay.savedSnapshot() // restic 0.14 prints only its beginning
	if summary.ID == "" || !strings.HasPrefix(id, summary.ID) {
		return Snapshot{}, fmt.Errorf("restic reports the snapshot %q, but the server has stored %q", summary.ID, id)
	}
	return Snapshot{ID: id, Bytes: summary.Processed}, nil
}

// Restore writes a snapshot into j.Dir, and reads the files back.
func (p Program) Restore(ctx context.Context, j Job, snapshot string) error {
	m := mounts{writeOnly: j.Dir}
	if p.RestoresHoles() {
		return p.restore(ctx, j, m, snapshot, "--target", ".", "--sparse")
	}
	if err := p.restore(ctx, j, m, snapshot, "--target", "."); err != nil {
		return err
	}
	return punchHoles(ctx, filepath.Join(j.Dir, DataDir))
}

// RestoreSparse is a slower Restore, during which no block of zeros takes any space. It needs CheckFUSE.
func (p Program) RestoreSparse(ctx context.Context, j Job, snapshot string) error {
	m := mounts{writeOnly: j.Dir, fuse: newSparseFS(j.Dir), fuseDir: filepath.Join(j.Dir, "sparse")}
	if err := os.Mkdir(m.fuseDir, 0o700); err != nil {
		return err
	}
	return p.restore(ctx, j, m, snapshot, "--target", m.fuseDir)
}

func (p Program) restore(ctx context.Context, j Job, m mounts, snapshot string, flags ...string) error {
	if err := removeDefaultACL(j.Dir); err != nil {
		return err
	}
	m.keepXattrs = p.atLeast(0, 17)
	relay := &proxy{Job: j, countsDownloads: true}
	args := append([]string{"restore", "--no-lock", "--verify"}, flags...)
	if p.atLeast(0, 18) {
		args = append(args, "--exclude-xattr", labelAttribute)
	}
	if j.Trial {
		relay.only = snapshot // it is not in the catalog yet
		args = append(args, "--exclude", "/"+DataDir+"/*")
	}
	return p.run(ctx, relay, m, append(args, "--", snapshot), func([]byte) {})
}

// StoredBytes returns the compressed size of a snapshot, which is about the least that its files can take.
func (p Program) StoredBytes(ctx context.Context, j Job, snapshot string) (int64, error) {
	var last []byte
	args := []string{"stats", "--no-lock", "--json", "--mode", "raw-data", "--", snapshot}
	if err := p.run(ctx, &proxy{Job: j}, mounts{}, args, func(line []byte) { last = bytes.Clone(line) }); err != nil {
		return 0, err
	}
	var stats struct {
		Size int64 `json:"total_size"`
	}
	if err := json.Unmarshal(last, &stats); err != nil {
		return 0, fmt.Errorf("restic stats prints %.100q: %w", last, err)
	}
	return stats.Size, nil
}

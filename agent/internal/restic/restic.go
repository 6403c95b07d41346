// Package restic runs the program restic against a repository that the servers relay.
package restic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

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
	// TempDir is for the temporary files of a backup whose Dir has no room for them. It may be empty.
	TempDir string
	// Dir holds DataDir, and by default temporary files.
	Dir string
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
	var summary struct {
		Type      string `json:"message_type"`
		Done      int64  `json:"bytes_done"`
		Total     int64  `json:"total_bytes"`
		Processed int64  `json:"total_bytes_processed"`
		ID        string `json:"snapshot_id"`
	}
	// --force reads every file: an unchanged mtime proves nothing.
	args := []string{"backup", "--json", "--force", "--host", "shepherd", "--time", at.UTC().Format(time.DateTime), DataDir}
	relay := &proxy{Job: j}
	err := p.run(ctx, relay, args, func(line []byte) {
		if json.Unmarshal(line, &summary) == nil && summary.Type == "status" {
			j.Progress(summary.Done, summary.Total)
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
	args := []string{"restore", "--no-lock", "--verify", "--target", "."}
	if p.RestoresHoles() {
		args = append(args, "--sparse")
	}
	err := p.run(ctx, &proxy{Job: j, countsDownloads: true}, append(args, "--", snapshot), func([]byte) {})
	if err != nil || p.RestoresHoles() {
		return err
	}
	return punchHoles(ctx, filepath.Join(j.Dir, DataDir))
}

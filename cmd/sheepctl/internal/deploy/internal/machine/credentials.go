package machine

import (
	"context"
	"encoding/json"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// recordFiles say to which cluster a data directory belongs, or a directory that was set aside.
var recordFiles = map[layout.Role]string{layout.Server: "server.json", layout.Agent: "agent/agent.json"}

// serverLeftovers are what SetAside leaves in a data directory, although it opens the cluster's state: the
// passphrase of the backups, and the logs that the server has given up, with their keys.
var serverLeftovers = []string{backup.PassphraseFile, "superseded", "damaged"}

// Credentials are the files of a machine's former services that open a cluster, its state or its backups.
type Credentials struct {
	// Paths are in the order of erasing. What was set aside comes last, because a repeated run finds the rest by it.
	Paths []string
	// Foreign are named in the settings, but lie outside Shepherd's directories.
	Foreign  []string
	OfServer bool
	dataDirs []string // of the Paths
}

// FindCredentials looks for what SetAside has kept of a cluster, at any time. It leaves out a role that is in use again.
// Volumes, images and the encrypted backups are no credentials.
func (h *Host) FindCredentials(ctx context.Context, clusterID string, dataDirs []string) (found Credentials, err error) {
	var asides []string
	for _, dataDir := range dataDirs {
		for _, role := range layout.Roles {
			dirs, err := h.asidesOf(ctx, clusterID, dataDir, role)
			if err != nil {
				return found, err
			}
			if len(dirs) == 0 {
				continue
			}
			asides = append(asides, dirs...)
			found.dataDirs = append(found.dataDirs, dataDir)
			if role == layout.Server {
				found.OfServer = true
				for _, name := range serverLeftovers {
					found.Paths = append(found.Paths, path.Join(dataDir, name))
				}
			}
			for _, dir := range dirs {
				if err := h.findNamedFiles(ctx, &found, role, dataDir, dir); err != nil {
					return found, err
				}
			}
		}
	}
	found.Paths = append(found.Paths, asides...)
	found.Foreign = slices.Compact(slices.Sorted(slices.Values(found.Foreign)))
	return found, nil
}

// asidesOf spares the directories of other clusters. One without a readable record is damaged, or partly erased.
func (h *Host) asidesOf(ctx context.Context, clusterID, dataDir string, role layout.Role) (dirs []string, err error) {
	live, err := Query(ctx, h, remote.Stat, path.Join(dataDir, recordFiles[role]))
	if err != nil || live.Exists {
		return nil, err
	}
	parent := path.Join(dataDir, "set-aside")
	names, err := Query(ctx, h, remote.List, parent)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if !strings.HasPrefix(name, string(role)+"-") && name != string(role)+".partial" {
			continue
		}
		text, err := h.Read(ctx, path.Join(parent, name, recordFiles[role]))
		if err != nil {
			return nil, err
		}
		var record Membership
		isReadable := json.Unmarshal([]byte(text), &record) == nil && record.ClusterID != ""
		if !isReadable || record.ClusterID == clusterID {
			dirs = append(dirs, path.Join(parent, name))
		}
	}
	return dirs, nil
}

// findNamedFiles adds the credentials that the settings in a directory of SetAside name.
func (h *Host) findNamedFiles(ctx context.Context, found *Credentials, role layout.Role, dataDir, aside string) error {
	text, err := h.Read(ctx, path.Join(aside, path.Base(role.Config())))
	if err != nil {
		return err
	}
	settings, err := layout.ParseSettings([]byte(text))
	if err != nil {
		h.Say("warning: the old settings in %s cannot be read, so the files that they name stay: %v", aside, err)
		return nil
	}
	if dir := settings.Get("backup-dir"); dir != "" && settings.Get("backup-no-encryption") == "true" {
		found.Foreign = append(found.Foreign, dir)
	}
	for _, key := range []string{"token-file", "backup-passphrase-file"} {
		file := path.Clean(settings.Get(key))
		if !path.IsAbs(file) {
			continue
		}
		info, err := Query(ctx, h, remote.Stat, file)
		if err != nil {
			return err
		}
		isOurs := slices.Contains([]string{path.Dir(role.Config()), path.Clean(dataDir)}, path.Dir(file))
		switch {
		case !info.Exists, info.IsDir:
		case isOurs:
			found.Paths = append(found.Paths, file)
		default:
			found.Foreign = append(found.Foreign, file)
		}
	}
	return nil
}

// Erase deletes the credentials, and leaves a note. The sync of that note also commits the deletions.
func (h *Host) Erase(ctx context.Context, c Credentials) error {
	for _, file := range c.Paths {
		if err := Do(ctx, h, remote.Remove, file); err != nil {
			return err
		}
	}
	note := "The cluster's credentials were erased at " + time.Now().UTC().Format(time.RFC3339) + ".\n"
	for _, dataDir := range slices.Compact(c.dataDirs) {
		if err := h.Write(ctx, path.Join(dataDir, "set-aside", "erased"), note); err != nil {
			return err
		}
	}
	return nil
}

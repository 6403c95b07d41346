package volume

import (
	"encoding/json"
	"errors"
	"net/http"
	"path/filepath"
	"slices"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// ServeCopies is the handler of volumemove.PathCopies.
func (m *Manager) ServeCopies(w http.ResponseWriter, r *http.Request) {
	local, errLocal := m.local.directories()
	replicated, errReplicated := m.cfg.Replicas.Copies()
	errDisk := m.local.checkLocalDir()
	if errDisk != nil { // a disk that is not mounted looks empty, or shows what it has hidden
		local = nil
	}
	for i, d := range local {
		if d.Volume == r.FormValue("measure") && !d.Erased {
			used, _ := tree.Measure(r.Context(), filepath.Join(m.cfg.LocalDir, d.Volume)) // a partial result counts
			local[i].Bytes = used.Bytes
		}
	}
	copies := volumemove.Copies{Directories: slices.Concat(local, replicated)}
	if err := errors.Join(errDisk, errLocal, errReplicated); err != nil {
		copies.Problem = err.Error()
	}
	if err := json.NewEncoder(w).Encode(copies); err != nil {
		m.cfg.Logger.Debug("list of the volumes' copies not sent", "error", err)
	}
}

// ServeDirectories is the handler of volumemove.PathDirectories.
func (m *Manager) ServeDirectories(w http.ResponseWriter, _ *http.Request) {
	all, err := m.local.directories()
	if err := errors.Join(err, m.local.checkLocalDir()); err != nil { // a disk that is not mounted would look empty
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if err := json.NewEncoder(w).Encode(all); err != nil {
		m.cfg.Logger.Debug("list of local volumes not sent", "error", err)
	}
}

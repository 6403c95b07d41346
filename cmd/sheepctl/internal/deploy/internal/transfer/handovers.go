package transfer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// handoverFile, in a data directory, has a list of claimdata.Handover. Like the volumes, it outlives a restore.
const handoverFile = "/volume-handovers.json"

// hostFile is a file on a machine.
type hostFile struct {
	host *machine.Host
	path string
}

// handoverFiles returns the files of the machines that respond, each once.
func (x *Transfer) handoverFiles(wanted func(*machine.Service) bool) (files []hostFile) {
	for _, s := range x.Services(func(s *machine.Service) bool { return s.Host.Err == nil && wanted(s) }) {
		if file := (hostFile{s.Host, s.DataDir() + handoverFile}); !slices.Contains(files, file) {
			files = append(files, file)
		}
	}
	return files
}

func readHandovers(ctx context.Context, h *machine.Host, path string) (list []claimdata.Handover, _ error) {
	text, err := h.Read(ctx, path)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal([]byte(cmp.Or(text, "[]")), &list); err != nil {
		return nil, fmt.Errorf("%s: %s is damaged: %w; the other machines have it too, so delete it", h.Label, path, err)
	}
	return list, nil
}

// ownHandovers returns those that earlier commands have left on this computer.
func (x *Transfer) ownHandovers() (list []claimdata.Handover, _ error) {
	if x.StateDir == "" {
		return nil, nil
	}
	path := filepath.Join(x.StateDir, handoverFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w; the machines have it too, so delete it", path, err)
	}
	return list, nil
}

func (x *Transfer) addOwnHandovers(added []claimdata.Handover) error {
	list, err := x.ownHandovers()
	if err != nil || x.StateDir == "" {
		return err
	}
	text, err := json.Marshal(claimdata.MergeHandovers(list, added))
	if err := cmp.Or(err, os.MkdirAll(x.StateDir, 0o700)); err != nil {
		return err
	}
	return atomicfile.SaveShared(filepath.Join(x.StateDir, handoverFile), append(text, '\n'), 0o600)
}

// Handovers returns those that earlier commands have left on the listed machines, and on this computer.
func (x *Transfer) Handovers(ctx context.Context) ([]claimdata.Handover, error) {
	all, err := x.ownHandovers()
	if err != nil {
		return nil, err
	}
	files := x.handoverFiles(func(*machine.Service) bool { return true })
	lists, err := machine.Map(files, func(f hostFile) ([]claimdata.Handover, error) { return readHandovers(ctx, f.host, f.path) })
	if err != nil {
		return nil, err
	}
	for _, list := range lists {
		all = claimdata.MergeHandovers(all, list)
	}
	return all, nil
}

// recordHandovers precedes the fills, and follows them, because only a fill tells an heir with the lost node's name apart.
// A machine that fails gets a warning, because the others keep the record.
func (x *Transfer) recordHandovers(ctx context.Context, volumes []LocalVolume) {
	var added []claimdata.Handover
	for _, v := range volumes {
		if v.Claim != "" && !v.Stays {
			added = append(added, claimdata.HandoversOf(v.Owner.UID, resource.OriginOf(v.PersistentVolume))...)
		}
	}
	if len(added) == 0 || pki.IsRehearsal(x.First().Joined.ClusterID) {
		return
	}
	errOwn := x.addOwnHandovers(added)
	errOthers := machine.Each(x.handoverFiles((*machine.Service).Member), func(f hostFile) error {
		return addHandovers(ctx, f.host, f.path, added)
	})
	if err := errors.Join(errOwn, errOthers); err != nil {
		x.SayOnce("warning: a later restore may not know which nodes have got the lost volumes: %v", err)
	}
}

func addHandovers(ctx context.Context, h *machine.Host, path string, added []claimdata.Handover) error {
	list, err := readHandovers(ctx, h, path)
	if err != nil {
		return err
	}
	text, err := json.Marshal(claimdata.MergeHandovers(list, added))
	if err != nil {
		return err
	}
	return h.Write(ctx, path, string(text)+"\n")
}

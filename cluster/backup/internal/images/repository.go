package images

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

const (
	// archiveName is the one file of a snapshot.
	archiveName = "image.tar"
	maxCatalog  = 16 << 20
)

// repository is the restic repository with its catalog. Each change of the catalog is a new
// object with the next number, so that a key that may only add objects works.
type repository struct {
	*vault.Repository
	allow   func(context.Context) error
	catalog catalog
	stored  []byte   // the catalog's JSON in the target
	numbers []uint64 // of the catalog's objects, in order
}

func (r *repository) catalogDir() string { return path.Join(path.Dir(r.Path), "catalog") }

func (r *repository) catalogName(number uint64) string {
	return path.Join(r.catalogDir(), strconv.FormatUint(number, 10))
}

// load reads the newest catalog, and leaves out the images whose snapshots are missing.
func (r *repository) load(ctx context.Context) error {
	objects, err := r.Store.Walk(ctx, r.catalogDir())
	if err != nil {
		return err
	}
	for _, o := range objects {
		if number, err := strconv.ParseUint(o.Name, 10, 63); err == nil {
			r.numbers = append(r.numbers, number)
		}
	}
	snapshots, err := r.IDs(ctx, restic.Snapshots)
	if err != nil {
		return err
	}
	if slices.Sort(r.numbers); len(r.numbers) == 0 {
		r.catalog = catalog{Version: 1, Orphans: map[string]time.Time{}}
		for _, id := range snapshots {
			r.catalog.Orphans[id] = time.Time{}
		}
		return nil
	}
	name := r.catalogName(r.numbers[len(r.numbers)-1])
	if r.stored, err = r.GetSealed(ctx, name, maxCatalog); errors.Is(err, restic.ErrDecrypt) {
		return fmt.Errorf("%s/%s is damaged: remove it, and the images that nodes have are saved again", r.Store, name)
	} else if err != nil {
		return err
	}
	if json.Unmarshal(r.stored, &r.catalog) != nil || r.catalog.Version != 1 {
		return fmt.Errorf("a newer release has written %s/%s: upgrade this server", r.Store, name)
	}
	r.catalog.Images = slices.DeleteFunc(r.catalog.Images, func(e entry) bool { return !slices.Contains(snapshots, e.Snapshot) })
	return nil
}

// store writes the catalog if it has changed.
func (r *repository) store(ctx context.Context) error {
	text, err := json.Marshal(r.catalog)
	if err != nil || bytes.Equal(text, r.stored) {
		return err
	}
	if err := r.allow(ctx); err != nil {
		return err
	}
	number := slices.Max(append(r.numbers, 0)) + 1
	if err := r.PutSealed(ctx, r.catalogName(number), text); err != nil {
		return err
	}
	r.stored, r.numbers = text, append(r.numbers, number)
	return nil
}

// add saves an archive, reads it back, and returns its snapshot.
func (r *repository) add(ctx context.Context, id imported.ID, archive func(context.Context, io.Writer) error) (string, error) {
	var out lastLine
	err := pipe(ctx, archive, func(ctx context.Context, in io.Reader) error {
		args := []string{"backup", "--json", "--stdin", "--stdin-filename", archiveName, "--host", "shepherd", "--tag=" + id.Name}
		return r.Run(ctx, vault.Command{Args: args, Stdin: in, Stdout: &out, Allow: r.allow, Snapshots: []string{}})
	})
	if err != nil {
		return "", err
	}
	var summary struct {
		Snapshot string `json:"snapshot_id"` // restic 0.14 shortens it
	}
	if json.Unmarshal(out, &summary) != nil || len(summary.Snapshot) < 8 {
		return "", errors.New("restic has named no snapshot")
	}
	snapshots, err := r.IDs(ctx, restic.Snapshots)
	if err != nil {
		return "", err
	}
	i := slices.IndexFunc(snapshots, func(full string) bool { return full[:8] == summary.Snapshot[:8] })
	if i < 0 {
		return "", fmt.Errorf("%s does not list the new snapshot", r)
	}
	return snapshots[i], r.read(ctx, io.Discard, snapshots[i], id)
}

// read writes the archive in a snapshot.
func (r *repository) read(ctx context.Context, w io.Writer, snapshot string, id imported.ID) error {
	dump := func(ctx context.Context, w io.Writer) error {
		return r.Run(ctx, vault.Command{Args: []string{"dump", snapshot, "/" + archiveName}, Stdout: w})
	}
	if err := pipe(ctx, dump, func(_ context.Context, in io.Reader) error { return imported.Pack(w, in, id) }); err != nil {
		return fmt.Errorf("read it from %s: %w", r, err)
	}
	return nil
}

// prune removes earlier catalogs, and the snapshots that the stored one does not list.
func (r *repository) prune(ctx context.Context) error {
	snapshots, err := r.IDs(ctx, restic.Snapshots)
	if err != nil {
		return err
	}
	var names []string
	for _, number := range r.numbers[:len(r.numbers)-1] {
		names = append(names, r.catalogName(number))
	}
	catalogs := len(names)
	for _, id := range snapshots {
		_, orphan := r.catalog.Orphans[id]
		if !orphan && !slices.ContainsFunc(r.catalog.Images, func(e entry) bool { return e.Snapshot == id }) {
			names = append(names, path.Join(r.Path, restic.Snapshots, id))
		}
	}
	for _, name := range names {
		if err := r.allow(ctx); err != nil {
			return err
		}
		if err := r.Store.Delete(ctx, name); err != nil {
			return err
		}
	}
	if len(names) == catalogs {
		return nil
	}
	return r.Prune(ctx, r.allow)
}

// lastLine keeps the last line that is written to it.
type lastLine []byte

func (l *lastLine) Write(p []byte) (int, error) {
	*l = append(*l, p...)
	*l = (*l)[bytes.LastIndexByte(bytes.TrimRight(*l, "\n"), '\n')+1:]
	return len(p), nil
}

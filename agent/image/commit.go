package image

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/agent/image/internal/recipe"
	"github.com/shepherd-project/shepherd/api/base/atomicfile"
)

// maxLayers is how many layers an image may have.
const maxLayers = 200

// source is one image on its way into the store: what an archive, a
// registry and another node have in common.
type source struct {
	refs      []string // normalised
	manifest  []byte
	config    []byte
	layers    []layerSource               // bottom first
	pulled    bool                        // a registry has it
	copied    bool                        // it comes from another node
	indexes   [][]byte                    // that lead to the manifest, the outermost first
	progress  func(received, total int64) // may be nil
	workloads []string                    // see record
	access                                // who may use the image so far

	// usable, if set, decides whose layers the image may take from the store.
	usable func(ref string, rec record) bool
	quota  *quota // nil unless a namespace's user causes the import
	// unpacked are layers that the staging directory has already, with their device nodes that were left out.
	unpacked map[string]int
}

// remote says whether the source is one that no administrator has chosen.
func (src *source) remote() bool { return src.pulled || src.copied }

// layerSource is a layer's stored form.
type layerSource struct {
	digest string // of the stored form; empty when nothing names one
	size   int64
	open   func() (io.ReadCloser, error)                         // in an archive, or at another node
	fetch  func(ctx context.Context, offset int64) io.ReadCloser // at a registry
}

// commit verifies and unpacks all sources in the staging directory, flushes
// them, and only then moves them into place and names them.
func (s *Store) commit(ctx context.Context, st *staging, sources []source) error {
	staged := map[string]string{} // diff ID -> staged directory
	records := map[string]record{}
	for i := range sources {
		rec, err := s.prepare(ctx, st, &sources[i], staged)
		if err != nil {
			return err
		}
		for _, ref := range sources[i].refs {
			records[ref] = rec
		}
	}
	if len(staged) > 0 {
		if err := st.sync(); err != nil {
			return err
		}
	}
	// Under the table's lock, so that Prune cannot remove a layer between its
	// arrival and its name.
	return s.refs.update(func(t *table) error {
		for ref := range records {
			if _, isTaken := t.Refs[ref]; isTaken && IsUnasked(ctx) {
				return fmt.Errorf("the node has got an image with the name %s meanwhile", ref)
			}
		}
		for _, src := range sources {
			if src.quota == nil {
				continue
			}
			if err := s.checkQuota(ctx, t, &src, records[src.refs[0]], staged); err != nil {
				return err
			}
		}
		for _, rec := range records {
			for _, diff := range rec.Layers {
				path, err := s.layerPath(diff)
				if err != nil {
					return err
				}
				if _, err := os.Lstat(path); err != nil && staged[diff] == "" {
					return fmt.Errorf("layer %s was removed meanwhile: %w", diff, err)
				}
			}
		}
		for diff, dir := range staged {
			if err := s.place(dir, diff); err != nil {
				return err
			}
		}
		for _, src := range sources {
			for _, blob := range append([][]byte{src.manifest, src.config}, src.indexes...) {
				// Save would list all blobs. The store removes leftovers with the unused ones.
				if err := atomicfile.SaveShared(s.blobPath(digestBytes(blob)), blob, 0o600); err != nil {
					return fmt.Errorf("write blob: %w", err)
				}
			}
		}
		for ref, rec := range records {
			t.Refs[ref] = rec.after(t.Refs[ref])
		}
		return nil
	})
}

// place renames a staged layer to its final name. Another import may have
// been faster: then its copy, which has the same digest, stays.
func (s *Store) place(dir, diff string) error {
	path, err := s.layerPath(diff)
	if err != nil {
		return err
	}
	// The layer of implied directories has no recipe.
	if err := os.Rename(dir+recipeSuffix, s.recipePath(diff)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("place recipe: %w", err)
	}
	err = os.Rename(dir, path)
	if errors.Is(err, fs.ErrExist) || errors.Is(err, unix.ENOTEMPTY) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("place layer: %w", err)
	}
	return nil
}

// checkedConfig returns the configuration of an image that this machine can mount.
func (src *source) checkedConfig() (*imageformat.Config, error) {
	cf, err := parseConfig(src.config)
	if err != nil {
		return nil, err
	}
	if cf.OS != "" && cf.OS != "linux" {
		return nil, fmt.Errorf("%w: built for %s, not for linux", ErrArchive, cf.OS)
	}
	if len(cf.RootFS.DiffIDs) != len(src.layers) {
		return nil, fmt.Errorf("%w: configuration lists %d layers, manifest %d", ErrArchive, len(cf.RootFS.DiffIDs), len(src.layers))
	}
	if len(src.layers) > maxLayers {
		return nil, fmt.Errorf("%w: %d layers, at most %d can be mounted: squash the image", ErrArchive, len(src.layers), maxLayers)
	}
	return cf, nil
}

// prepare unpacks the layers of one image that the store lacks.
func (s *Store) prepare(ctx context.Context, st *staging, src *source, staged map[string]string) (record, error) {
	cf, err := src.checkedConfig()
	if err != nil {
		return record{}, err
	}
	t, err := s.refs.load()
	if err != nil {
		return record{}, err
	}
	b := s.newBudget(ctx)
	b.pulled, b.quota = src.remote(), src.quota
	rec := record{Manifest: digestBytes(src.manifest), Config: digestBytes(src.config), Pulled: src.pulled, Grants: src.grants, Workloads: src.workloads}
	for i, index := range src.indexes {
		if i == 0 {
			rec.Index = digestBytes(index)
		} else {
			rec.Nested = append(rec.Nested, digestBytes(index))
		}
	}
	if src.namespace != "" {
		rec.Namespaces = []string{src.namespace}
	}
	var missing []missingLayer
	for i, l := range src.layers {
		diff := cf.RootFS.DiffIDs[i].String()
		path, err := s.layerPath(diff)
		if err != nil {
			return record{}, err
		}
		rec.Layers = append(rec.Layers, diff)
		rec.Size += l.size
		if err := st.pin(diff); err != nil {
			return record{}, err
		}
		if _, unpacked := src.unpacked[diff]; unpacked {
			staged[diff] = st.layerDir(diff)
		}
		if _, err := os.Lstat(path); (err != nil || !s.hasRecipe(diff) || !src.mayHave(t, diff)) && staged[diff] == "" {
			staged[diff] = st.layerDir(diff)
			missing = append(missing, missingLayer{l, diff})
		}
	}
	switch {
	case src.copied: // it is near, and a quota may apply
		rec.Devices, err = st.downloadLayers(b, missing, nil, src.progress)
	case src.pulled:
		rec.Devices, err = st.downloadLayers(b, missing, s.extraLayers, src.progress)
	default:
		rec.Devices, err = st.importLayers(b, missing)
	}
	if err != nil {
		return record{}, err
	}
	for _, devices := range src.unpacked {
		rec.Devices += devices
	}
	var dirs []string
	for _, diff := range slices.Backward(rec.Layers) {
		dirs = append(dirs, cmp.Or(staged[diff], filepath.Join(s.cfg.Dir, "layers", hexOf(diff))))
	}
	extra, err := st.stageInherited(b, dirs)
	if err != nil {
		return record{}, fmt.Errorf("implied directories: %w", err)
	}
	if extra != "" {
		rec.Layers, staged[extra] = append(rec.Layers, extra), st.layerDir(extra)
	}
	return rec, nil
}

// missingLayer is a layer that has to be unpacked.
type missingLayer struct {
	layerSource
	diff string
}

// importLayers unpacks layers of an archive, and returns how many device nodes were left out.
func (st *staging) importLayers(b *budget, layers []missingLayer) (devices int, err error) {
	var least int64
	for _, l := range layers {
		least += l.size
	}
	if err := b.expect(least, least); err != nil {
		return 0, err
	}
	for _, l := range layers {
		rc, err := l.open()
		if err != nil {
			return 0, fmt.Errorf("layer %s: %w", l.diff, err)
		}
		n, err := st.unpack(b, b.arriving(rc), l.digest, l.diff)
		if err := errors.Join(err, rc.Close()); err != nil {
			return 0, fmt.Errorf("layer %s: %w", l.diff, err)
		}
		devices += n
	}
	return devices, nil
}

// mayHave says whether a layer that is in the store may be used without asking the
// registry for it. Its name is no proof: a registry that has never had another
// namespace's private layer can still name it, and so can another node.
func (src *source) mayHave(t *table, diff string) bool {
	if !src.remote() {
		return true
	}
	for ref, rec := range t.Refs {
		if slices.Contains(rec.Layers, diff) && src.mayShare(ref, rec) {
			return true
		}
	}
	return false
}

// mayShare says whether the source may have the layers of a stored image.
func (src *source) mayShare(ref string, rec record) bool {
	if src.usable != nil {
		return src.usable(ref, rec)
	}
	if isReserved(ref) { // it may be of an earlier namespace with the same name
		return false
	}
	same := !src.copied && slices.Contains(src.refs, ref) && rec.Manifest == digestBytes(src.manifest)
	return same || rec.allows(src.namespace)
}

// emptyLayer makes a layer's directory, in place of what an earlier attempt has left.
func (st *staging) emptyLayer(b *budget, diff string) (string, error) {
	dir := st.layerDir(diff)
	if err := os.Remove(dir + finishedSuffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if err := tree.Remove(b.ctx, dir); err != nil {
		return "", err
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return "", err
	}
	return dir, os.Chmod(dir, 0o755) // whatever the umask is
}

// unpack unpacks one layer into staging and checks both of its digests.
func (st *staging) unpack(b *budget, r io.Reader, digest, diff string) (devices int, err error) {
	dir, err := st.emptyLayer(b, diff)
	if err != nil {
		return 0, err
	}
	recorder, err := recipe.Record(dir+recipeSuffix, dir, b.write)
	if err != nil {
		return 0, err
	}
	sum := sha256.New()
	stored := io.TeeReader(r, sum)
	got, devices, err := unpackLayer(stored, dir, b, recorder)
	if err := cmp.Or(err, recorder.Close()); err != nil {
		return 0, err
	}
	if _, err := io.Copy(io.Discard, b.read(stored)); err != nil { // what the decompressor left
		return 0, fmt.Errorf("read layer: %w", err)
	}
	if stored := digestOf(sum); digest != "" && stored != digest {
		return 0, fmt.Errorf("%w: is %s, want %s", ErrDigest, stored, digest)
	}
	if got != diff {
		return 0, fmt.Errorf("%w: unpacked it is %s", ErrDigest, got)
	}
	return devices, nil
}

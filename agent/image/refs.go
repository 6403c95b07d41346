package image

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// refsVersion is the version of refs.json that this code writes.
const refsVersion = 1

// record is what the table keeps of one image.
type record struct {
	Manifest string   `json:"manifest"` // digest of the manifest
	Config   string   `json:"config"`   // digest of the configuration
	Layers   []string `json:"layers"`   // diff IDs, bottom first
	Size     int64    `json:"size"`
	Devices  int      `json:"devices,omitempty"` // nodes that were left out
	// Index is the digest of the multi-platform index that led to the manifest, if any.
	Index string `json:"index,omitempty"`
	// Pulled says that a registry has the image too. An image of unknown origin counts as imported.
	Pulled bool `json:"pulled,omitempty"`
	// Namespaces are those whose credentials the registry has accepted for the
	// image; none when it needs none.
	Namespaces []string `json:"namespaces,omitempty"`
	// Nested are the digests of the indexes between Index and the manifest.
	Nested []string `json:"nested,omitempty"`
	// Grants say which pods of other nodes may get the image; see wire.MatchGrants.
	Grants []string `json:"grants,omitempty"`
	// Workloads know the image by a tag that it does not have here; see workloadName.
	Workloads []string `json:"workloads,omitempty"`
	// Use is what a server has last said about an import.
	Use imported.Use `json:"use,omitempty"`
}

// blobs returns the digests of the image's files in the blobs directory.
func (r *record) blobs() []string {
	blobs := append([]string{r.Manifest, r.Config}, r.Nested...)
	if r.Index != "" {
		blobs = append(blobs, r.Index)
	}
	return blobs
}

func (r *record) hasDigest(digest string) bool {
	return digest != "" && (digest == r.Manifest || digest == r.Index)
}

// hasLayer takes the name of a layer's directory.
func (r *record) hasLayer(name string) bool { return slices.Contains(r.Layers, "sha256:"+name) }

// allows says whether pods of a namespace may use the image as it is here; the
// empty one stands for pods of all.
func (r *record) allows(namespace string) bool {
	return len(r.Namespaces) == 0 || slices.Contains(r.Namespaces, namespace)
}

// after returns the record that replaces old, an earlier one of the same reference.
// If both are of the same image, it keeps what old knows about it.
func (r record) after(old record) record {
	if old.Manifest != r.Manifest {
		return r
	}
	r.Devices = max(r.Devices, old.Devices)
	if old.Use == imported.Kept {
		r.Use = old.Use
	}
	r.Grants, r.Workloads = mergeGrants(old.Grants, r.Grants), appendNew(old.Workloads, r.Workloads)
	if r.Index == "" {
		r.Index, r.Nested = old.Index, old.Nested
	}
	r.Pulled = r.Pulled && old.Pulled // an import may be there because the registry is not always
	if len(old.Namespaces) == 0 || len(r.Namespaces) == 0 {
		r.Namespaces = nil
		return r
	}
	r.Namespaces = slices.Concat(old.Namespaces, r.Namespaces)
	slices.Sort(r.Namespaces)
	r.Namespaces = slices.Compact(r.Namespaces)
	return r
}

// importedFile tells an archive in the import directory from a newer one of
// the same name.
type importedFile struct {
	Size    int64 `json:"size"`
	ModTime int64 `json:"modTime"` // Unix nanoseconds
	// Error is why it was refused, empty when it was imported.
	Error string `json:"error,omitempty"`
}

// table is the content of refs.json.
type table struct {
	Version  int                     `json:"version"`
	Refs     map[string]record       `json:"refs"`
	Imported map[string]importedFile `json:"imported,omitempty"`
}

// find returns the records of a normalised reference: the one of that name, and
// for a reference by digest also those of images that came under a tag of the
// same repository.
func (t *table) find(full string) []record {
	var out []record
	for _, key := range t.keys(full) {
		out = append(out, t.Refs[key])
	}
	return out
}

// keys returns the names of the records that find returns.
func (t *table) keys(full string) []string {
	var out []string
	if _, ok := t.Refs[full]; ok {
		out = append(out, full)
	}
	if repo, digest, ok := strings.Cut(full, "@"); ok {
		for ref, rec := range t.Refs {
			if rec.hasDigest(digest) && strings.HasPrefix(ref, repo+":") {
				out = append(out, ref)
			}
		}
	}
	return out
}

// refTable is refs.json with a cache of its content. Writers of several
// processes exclude each other by a lock file.
type refTable struct {
	path, lockPath string

	mu     sync.Mutex
	cached *table      // never changed once it is here
	stat   os.FileInfo // of the file that cached was read from
}

// load returns the current table, which must not be changed.
func (r *refTable) load() (*table, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.loadLocked()
}

func (r *refTable) loadLocked() (*table, error) {
	f, err := os.Open(r.path)
	if errors.Is(err, fs.ErrNotExist) {
		return &table{Version: refsVersion, Refs: map[string]record{}}, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open image table: %w", err)
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("stat image table: %w", err)
	}
	// The file is only ever replaced, never written in place.
	if r.cached != nil && os.SameFile(st, r.stat) && st.ModTime().Equal(r.stat.ModTime()) {
		return r.cached, nil
	}
	var t table
	if err := json.NewDecoder(f).Decode(&t); err != nil {
		return nil, fmt.Errorf("read image table %s: %w", r.path, err)
	}
	if t.Version != refsVersion {
		return nil, fmt.Errorf("image table %s has version %d, this program reads version %d", r.path, t.Version, refsVersion)
	}
	if t.Refs == nil {
		t.Refs = map[string]record{}
	}
	r.cached, r.stat = &t, st
	return r.cached, nil
}

// update changes the table by fn, under the lock of all processes. When fn
// fails nothing is written.
func (r *refTable) update(fn func(*table) error) error {
	lock, err := r.lock()
	if err != nil {
		return err
	}
	defer lock.Close()
	r.mu.Lock()
	defer r.mu.Unlock()
	old, err := r.loadLocked()
	if err != nil {
		return err
	}
	t := old.clone()
	if err := fn(t); err != nil {
		return err
	}
	data, err := json.MarshalIndent(t, "", " ")
	if err != nil {
		return fmt.Errorf("encode image table: %w", err)
	}
	if err := atomicfile.Save(r.path, data, 0o600); err != nil {
		return fmt.Errorf("write image table: %w", err)
	}
	r.cached = nil
	return nil
}

// lock takes the lock of all processes, until the file is closed.
func (r *refTable) lock() (*os.File, error) {
	f, err := os.OpenFile(r.lockPath, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open image lock: %w", err)
	}
	if err := flock(f); err != nil {
		return nil, errors.Join(fmt.Errorf("lock image table: %w", err), f.Close())
	}
	return f, nil
}

func flock(f *os.File) error {
	for {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX)
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func (t *table) clone() *table {
	c := &table{Version: refsVersion, Refs: map[string]record{}, Imported: map[string]importedFile{}}
	for k, v := range t.Refs {
		c.Refs[k] = v
	}
	for k, v := range t.Imported {
		c.Imported[k] = v
	}
	return c
}

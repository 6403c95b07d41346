package image

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image/internal/distribution"
)

// Config says where a store is and what it may do.
type Config struct {
	// Dir is the store's directory; it is created.
	Dir string
	// InsecureRegistries are HOST[:PORT] of registries to be spoken to over
	// plain HTTP when they do not answer HTTPS.
	InsecureRegistries []string
	// RegistryConfig is a YAML file with mirrors and settings per registry; RegistryAuthFile is a
	// Docker config.json with credentials for all pods. Both may be empty. Each pull reads them.
	RegistryConfig, RegistryAuthFile string
	// MaxImageBytes bounds what one image may make this machine receive, expand
	// and write, all together: up to three times what it unpacks to.
	MaxImageBytes int64
	// Disks is asked for the room of each image. Without it, no kept data gives way.
	Disks disks.Owner
	// Logger may be nil.
	Logger hclog.Logger
}

// DefaultConfig returns the settings for a store in dir.
func DefaultConfig(dir string) Config {
	return Config{Dir: dir, MaxImageBytes: 256 << 30}
}

// Validate reports settings that cannot work.
func (c *Config) Validate() error {
	if !filepath.IsAbs(c.Dir) {
		return fmt.Errorf("image directory %q: must be an absolute path", c.Dir)
	}
	if c.MaxImageBytes <= 0 {
		return fmt.Errorf("maximum image size %d bytes: must be positive", c.MaxImageBytes)
	}
	return nil
}

// Store is the images of one node. It is safe for concurrent use, also by
// several processes that open the same directory.
type Store struct {
	cfg    Config
	logger hclog.Logger
	refs   refTable
	pulls  keyedMutex // one pull of a reference at a time
	// extraLayers are the concurrency slots that all pulls share; see inParallel.
	extraLayers chan struct{}

	registries *distribution.State
	gc         keyedMutex            // one collection at a time
	sizes      map[string]tree.Usage // of unused layers and downloads, by name; guarded by gc
	quotaSizes sync.Map              // the tree.Usage of each layer that counts for a quota, by diff ID
	confirmed  confirmations
}

// Open opens the store in dir with the default settings.
func Open(dir string) (*Store, error) { return New(DefaultConfig(dir)) }

// New opens a store and creates what is missing. What refused images have left
// does not matter to it: that is for Sweep.
func New(cfg Config) (*Store, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	cfg.Disks = sparingOwner{disks.OrUnowned(cfg.Disks)}
	s := &Store{cfg: cfg, logger: cfg.Logger, registries: distribution.NewState(), extraLayers: make(chan struct{}, maxExtraLayers)}
	s.refs.path = filepath.Join(cfg.Dir, "refs.json")
	s.refs.lockPath = filepath.Join(cfg.Dir, ".lock")
	for _, d := range []string{"", "blobs/sha256", "layers", "recipes", "tmp"} {
		if err := os.MkdirAll(filepath.Join(cfg.Dir, d), 0o700); err != nil {
			return nil, fmt.Errorf("create image store: %w", err)
		}
	}
	if _, err := s.refs.load(); err != nil {
		return nil, err
	}
	return s, nil
}

// Lookup returns the image a reference stands for, or ErrNotPresent.
func (s *Store) Lookup(ref string) (*Image, error) {
	return s.lookup(ref, func(*record) bool { return true })
}

// LookupFor is Lookup for a pod of a namespace. It returns ErrNotYours, which is
// also ErrNotPresent, for an image that came with credentials of others.
//
// It finds no image that a namespace has imported. Only the servers know what such a name means; see UseBuild.
func (s *Store) LookupFor(namespace, ref string) (*Image, error) {
	if isReserved(ref) {
		if _, err := Normalize(ref); err != nil {
			return nil, err
		}
		return nil, fmt.Errorf("%w: %s", ErrNotPresent, ref)
	}
	img, err := s.lookup(ref, func(r *record) bool { return r.allows(namespace) })
	if err == nil {
		s.touch(img.Digest)
	}
	return img, err
}

func (s *Store) lookup(ref string, allowed func(*record) bool) (*Image, error) {
	full, err := Normalize(ref)
	if err != nil {
		return nil, err
	}
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	found := t.find(full)
	for _, rec := range found {
		if allowed(&rec) {
			return s.open(full, rec)
		}
	}
	if len(found) > 0 {
		return nil, fmt.Errorf("%w: %s", ErrNotYours, full)
	}
	return nil, fmt.Errorf("%w: %s", ErrNotPresent, full)
}

// open builds the Image of a record and checks that its layers are there.
func (s *Store) open(full string, rec record) (*Image, error) {
	data, err := os.ReadFile(s.blobPath(rec.Config))
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrNotPresent, full, err)
	}
	cf, err := parseConfig(data)
	if err != nil {
		return nil, fmt.Errorf("image %s: %w", full, err)
	}
	img := &Image{Ref: full, Digest: rec.Manifest, ID: rec.Config, Config: cf.Config, Size: rec.Size, Devices: rec.Devices}
	img.Architecture = cf.Architecture()
	for _, diff := range slices.Backward(rec.Layers) {
		path, err := s.layerPath(diff)
		if err != nil {
			return nil, err
		}
		if _, err := os.Lstat(path); err != nil {
			return nil, fmt.Errorf("%w: %s: %w", ErrNotPresent, full, err)
		}
		// An overlay refuses the same directory twice, and below another
		// layer that contains all of it it shows nothing.
		if !slices.Contains(img.Layers, path) {
			img.Layers = append(img.Layers, path)
		}
	}
	return img, nil
}

// List returns the images in the store, sorted by reference.
func (s *Store) List() ([]*Image, error) {
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	var out []*Image
	for _, ref := range slices.Sorted(maps.Keys(t.Refs)) {
		img, err := s.open(ref, t.Refs[ref])
		if errors.Is(err, ErrNotPresent) {
			continue // a part of it was removed by hand: it is pulled anew when it is wanted
		}
		if err != nil {
			return nil, err
		}
		out = append(out, img)
	}
	return out, nil
}

// Sizes returns the size of the image behind each reference, as Image has it. It costs less
// than List.
func (s *Store) Sizes() (map[string]int64, error) {
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	sizes := make(map[string]int64, len(t.Refs))
	for ref, rec := range t.Refs {
		sizes[ref] = rec.Size
	}
	return sizes, nil
}

// Digests returns the reference by digest for each tag.
func (s *Store) Digests() (map[string]string, error) {
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	digests := make(map[string]string, len(t.Refs))
	for ref, rec := range t.Refs {
		if !strings.Contains(ref, "@") {
			digests[ref] = (&Image{Ref: ref, Digest: rec.Manifest}).RepoDigest()
		}
	}
	return digests, nil
}

// Remove forgets a reference. Its layers stay until Prune.
func (s *Store) Remove(ref string) error {
	full, err := Normalize(ref)
	if err != nil {
		return err
	}
	return s.refs.update(func(t *table) error {
		if _, ok := t.Refs[full]; !ok {
			return fmt.Errorf("%w: %s", ErrNotPresent, full)
		}
		delete(t.Refs, full)
		return nil
	})
}

// Prune removes layers, manifests and configurations that no reference needs,
// but for layers that inUse names: paths from Image.Layers of containers that
// run or are about to. It returns how many layers went.
func (s *Store) Prune(inUse func() ([]string, error)) (int, error) {
	used, err := inUse()
	if err != nil {
		return 0, err
	}
	var errs []error
	moved, err := s.trashLayers(inUse, func(t *table) []string {
		keep := map[string]bool{}
		for _, path := range used {
			keep[filepath.Base(path)] = true
		}
		for _, rec := range t.Refs {
			for _, digest := range append(rec.blobs(), rec.Layers...) {
				keep[hexOf(digest)] = true
			}
		}
		blobs, blobsErr := namesExcept(filepath.Join(s.cfg.Dir, "blobs", "sha256"), keep)
		for _, name := range blobs {
			errs = append(errs, os.Remove(filepath.Join(s.cfg.Dir, "blobs", "sha256", name)))
		}
		layers, err := namesExcept(filepath.Join(s.cfg.Dir, "layers"), keep)
		errs = append(errs, blobsErr, err)
		return layers
	})
	for _, layer := range moved {
		s.quotaSizes.Delete("sha256:" + layer)
	}
	ctx, cancel := context.WithTimeout(context.Background(), removalTime)
	defer cancel()
	if err := s.Sweep(ctx); err != nil {
		s.logger.Warn("cleanup of image files deferred", "error", err)
	}
	return len(moved), errors.Join(append(errs, err)...)
}

func namesExcept(dir string, keep map[string]bool) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if !keep[e.Name()] {
			names = append(names, e.Name())
		}
	}
	return names, err
}

func (s *Store) blobPath(digest string) string {
	return filepath.Join(s.cfg.Dir, "blobs", "sha256", hexOf(digest))
}

// layerPath returns where the layer with this diff ID is or will be.
func (s *Store) layerPath(diffID string) (string, error) {
	if h, err := v1.NewHash(diffID); err != nil || h.Algorithm != "sha256" {
		return "", fmt.Errorf("%w: layer digest %q is not a sha256 digest", ErrArchive, diffID)
	}
	return filepath.Join(s.cfg.Dir, "layers", hexOf(diffID)), nil
}

func hexOf(digest string) string {
	h, err := v1.NewHash(digest)
	if err != nil {
		return "invalid"
	}
	return h.Hex
}

// keyedMutex is a mutex per key. The zero value is ready for use.
type keyedMutex struct {
	mu    sync.Mutex
	locks map[string]*keyLock
}

type keyLock struct {
	ch   chan struct{} // capacity one: whoever puts a token in holds it
	refs int
}

// lock waits for the key's mutex or the context's end. The returned function
// unlocks it.
func (k *keyedMutex) lock(ctx context.Context, key string) (func(), error) {
	k.mu.Lock()
	if k.locks == nil {
		k.locks = map[string]*keyLock{}
	}
	l := k.locks[key]
	if l == nil {
		l = &keyLock{ch: make(chan struct{}, 1)}
		k.locks[key] = l
	}
	l.refs++
	k.mu.Unlock()
	release := func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if l.refs--; l.refs == 0 {
			delete(k.locks, key)
		}
	}
	select {
	case l.ch <- struct{}{}:
		return func() { <-l.ch; release() }, nil
	case <-ctx.Done():
		release()
		return nil, ctx.Err()
	}
}

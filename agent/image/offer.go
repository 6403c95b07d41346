package image

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/agent/image/internal/recipe"
	"github.com/shepherd-project/shepherd/api/wire"
)

// maxOffers limits the images that a node offers for one name.
const maxOffers = 8

// Offers returns the images that other nodes could get under a name.
func (s *Store) Offers(ref string) ([]wire.ImageOffer, error) {
	full, records, named, err := s.offered(ref)
	var offers []wire.ImageOffer
	for i, rec := range records[:min(len(records), maxOffers)] {
		if _, err := s.open(full, rec); err != nil {
			continue // the garbage collection is removing it
		}
		offers = append(offers, wire.ImageOffer{
			Digest: rec.Manifest, Index: rec.Index, Provisional: i >= named, Imported: !rec.Pulled, Grants: rec.Grants, Unsendable: !s.sendable(rec),
		})
	}
	return offers, err
}

// offered returns the records that have a name, followed by those that only workloads know by it.
func (s *Store) offered(ref string) (full string, records []record, named int, err error) {
	if full, err = Normalize(ref); err != nil {
		return "", nil, 0, err
	}
	t, err := s.refs.load()
	if err != nil {
		return "", nil, 0, err
	}
	records = t.find(full)
	return full, append(records, t.knownAs(full)...), len(records), nil
}

// knownAs returns the records that workloads know by a name.
func (t *table) knownAs(full string) (records []record) {
	for _, key := range slices.Sorted(maps.Keys(t.Refs)) {
		if rec := t.Refs[key]; slices.ContainsFunc(rec.Workloads, func(w string) bool { return strings.HasPrefix(w, workloadName(full, "")) }) {
			records = append(records, rec)
		}
	}
	return records
}

// sendable says whether an image has its grants and recipes. Earlier releases stored neither.
func (s *Store) sendable(rec record) bool {
	data, err := os.ReadFile(s.blobPath(rec.Config))
	if err != nil || len(rec.Grants) == 0 {
		return false
	}
	cf, err := parseConfig(data)
	if err != nil {
		return false
	}
	for _, diff := range cf.RootFS.DiffIDs {
		if !s.hasRecipe(diff.String()) {
			return false
		}
	}
	return true
}

func (s *Store) recipePath(diff string) string {
	return filepath.Join(s.cfg.Dir, "recipes", hexOf(diff))
}

func (s *Store) hasRecipe(diff string) bool {
	_, err := os.Lstat(s.recipePath(diff))
	return err == nil
}

// SendBlob writes an index, the manifest, the configuration or a layer's plain tar to w. The blob
// must belong to the offer for ref with that digest, or the error is ErrNotPresent.
func (s *Store) SendBlob(w io.Writer, ref, digest, blob string) error {
	full, records, _, err := s.offered(ref)
	if err != nil {
		return err
	}
	for _, rec := range records {
		if !rec.hasDigest(digest) {
			continue
		}
		partOfImage := slices.Contains(rec.Layers, blob) || slices.Contains(rec.blobs(), blob)
		if !partOfImage {
			continue
		}
		if rec.Pulled { // imports give way in the order of their last runs
			s.touch(rec.Manifest)
		}
		return s.writeBlob(w, rec, blob)
	}
	return fmt.Errorf("%w: %s with the blob %.80s", ErrNotPresent, full, blob)
}

func (s *Store) writeBlob(w io.Writer, rec record, blob string) error {
	path, isLayer := s.blobPath(blob), slices.Contains(rec.Layers, blob)
	if isLayer {
		path = s.recipePath(blob)
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if isLayer {
		return recipe.Replay(w, f, filepath.Join(s.cfg.Dir, "layers", hexOf(blob)))
	}
	_, err = io.Copy(w, f)
	return err
}

// pruneRecipes removes the recipes of layers that are gone. The caller holds the table's lock.
func (s *Store) pruneRecipes() error {
	names, err := namesExcept(filepath.Join(s.cfg.Dir, "recipes"), nil)
	for _, name := range names {
		if _, gone := os.Lstat(filepath.Join(s.cfg.Dir, "layers", name)); os.IsNotExist(gone) && err == nil {
			err = os.Remove(filepath.Join(s.cfg.Dir, "recipes", name))
		}
	}
	return err
}

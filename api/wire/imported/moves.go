package imported

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/base/words"
)

// Move is a tag that has got another digest.
type Move struct {
	Image string `json:"image"`
	From  string `json:"from"`
	To    string `json:"to"`
	User  string `json:"user,omitempty"` // "" if it is unknown
}

// MovesSince returns the tags that had another build in an earlier version of the catalog.
func (c *Catalog) MovesSince(earlier Catalog) (moves []Move) {
	for _, e := range c.Items {
		if former, found := earlier.Find(e.Name()); found && e.Tag != "" && former.Digest != e.Digest {
			moves = append(moves, Move{Image: e.Name().String(), From: former.Digest, To: e.Digest, User: e.User})
		}
	}
	return moves
}

// CatalogMoves is MovesSince for two stored catalogs. Those of different namespaces have none.
func CatalogMoves(before, after []byte) ([]Move, error) {
	earlier, err := DecodeCatalog(before)
	if err != nil {
		return nil, err
	}
	catalog, err := DecodeCatalog(after)
	if err != nil || catalog.UID != earlier.UID {
		return nil, err
	}
	return catalog.MovesSince(earlier), nil
}

// RecordedDigests returns the digest of each tag in a value of wire.ImportRecordKey.
func RecordedDigests(record string) map[string]string {
	digests := map[string]string{}
	for line := range strings.FieldsSeq(record) {
		name, digest, _ := strings.Cut(line, "@")
		digests[name] = digest
	}
	return digests
}

// RecordMoves returns the tags whose digests differ between two values of wire.ImportRecordKey.
func RecordMoves(before, after string) (moves []Move) {
	earlier, digests := RecordedDigests(before), RecordedDigests(after)
	for _, name := range slices.Sorted(maps.Keys(digests)) {
		if from := earlier[name]; from != "" && from != digests[name] {
			moves = append(moves, Move{Image: name, From: from, To: digests[name]})
		}
	}
	return moves
}

// InUse is the refusal to move a tag that these objects use.
func InUse(image string, users []string) error {
	return fmt.Errorf("the tag %s has another build, and is in use by %s: give the new build a tag of its own, "+
		"or add --overwrite and then restart the pods", image, Some(users))
}

// Some lists the first few of some names.
func Some(names []string) string {
	const most = 3
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	return words.Some(names, most)
}

package imported

import (
	"maps"
	"slices"
)

// Import is an image that the cluster records as imported. There are two kinds: a namespace's, from its Catalog, and
// an administrator's, from the value of wire.ImportRecordKey. The second kind has only a name and a manifest's digest.
type Import struct {
	// Namespace is "" for an administrator's import, which serves all namespaces.
	Namespace string
	Item
}

// All returns the imports of both kinds, an administrator's first. catalogs is by namespace.
// Findings, copies, collection and backups read the imports through this function, so that none misses a kind.
func All(record string, catalogs map[string]Catalog) (all []Import) {
	digests := RecordedDigests(record)
	for _, image := range slices.Sorted(maps.Keys(digests)) {
		name := ParseName(image)
		all = append(all, Import{Item: Item{Repository: name.Repository, Tag: name.Tag, Digest: digests[image]}})
	}
	for _, namespace := range slices.Sorted(maps.Keys(catalogs)) {
		for _, item := range catalogs[namespace].Items {
			all = append(all, Import{Namespace: namespace, Item: item})
		}
	}
	return all
}

// Stored returns the name under which nodes have the image.
func (i Import) Stored() string {
	if i.Namespace == "" {
		return i.Name().String()
	}
	return i.Build().String()
}

// Is reports whether a node's image is this one. A node may have another build under an administrator's name.
func (i Import) Is(id ID) bool {
	return id.Name == i.Stored() && (i.Namespace != "" || id.Digest == i.Digest)
}

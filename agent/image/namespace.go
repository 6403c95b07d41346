package image

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// An image that a namespace has imported is a build. Its reference is cluster.local/NAMESPACE/NAME@DIGEST, and never
// has a tag: the servers keep those; see imported.Catalog.

func isReserved(ref string) bool {
	_, reserved := wire.ImageOwner(ref)
	return reserved
}

func isOwnedBy(ref, namespace string) bool {
	owner, _ := wire.ImageOwner(ref)
	return owner != "" && owner == namespace
}

// isPublic says whether every pod of the cluster may have the image.
func (r *record) isPublic() bool {
	return len(r.Namespaces) == 0 && slices.Contains(r.Grants, wire.GrantPublic)
}

// buildAccess checks that a source is a build of a namespace, under its own digest.
func (src *source) buildAccess(namespace string) (access, error) {
	if len(src.refs) != 1 || !isOwnedBy(src.refs[0], namespace) || imported.ParseName(src.refs[0]).Digest != src.digest() {
		return access{}, fmt.Errorf("%w %q: names under %s are for the imports of namespaces: "+
			"use `sheepctl image import -n NAMESPACE FILE`", ErrInvalidReference, src.refs, wire.LocalRegistry)
	}
	return access{namespace: namespace, grants: []string{wire.NamespaceGrant(namespace)}}, nil
}

// digest is that of the outermost index, or of the manifest.
func (src *source) digest() string {
	if len(src.indexes) > 0 {
		return digestBytes(src.indexes[0])
	}
	return digestBytes(src.manifest)
}

// importAccess is the access of an image in an administrator's archive. A build arrives that way from a backup.
func (src *source) importAccess() (access, error) {
	if !slices.ContainsFunc(src.refs, isReserved) {
		return access{grants: []string{wire.GrantPublic}}, nil
	}
	owner, _ := wire.ImageOwner(src.refs[0])
	return src.buildAccess(owner)
}

// confine makes a source a build of a namespace, which counts for its quota.
func (s *Store) confine(ctx context.Context, src *source, namespace string, usable func(string, record) bool) (err error) {
	if src.access, err = src.buildAccess(namespace); err != nil {
		return err
	}
	src.copied, src.pulled, src.usable = true, false, usable
	src.quota, err = s.newQuota(ctx, namespace)
	return err
}

func usableWith(a imported.Access) func(string, record) bool {
	return func(ref string, rec record) bool { return rec.isPublic() || slices.Contains(a.Builds, ref) }
}

// UsableLayers returns an image for each layer of the query that is here, and that its namespace may use.
// SendBlob sends the layer as a part of that image.
func (s *Store) UsableLayers(query imported.LayerQuery) (map[string]imported.ID, error) {
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	usable, found := usableWith(query.Access), map[string]imported.ID{}
	for _, ref := range slices.Sorted(maps.Keys(t.Refs)) {
		rec := t.Refs[ref]
		if !usable(ref, rec) {
			continue
		}
		for _, diff := range rec.Layers {
			if slices.Contains(query.Layers, diff) && s.hasRecipe(diff) {
				found[diff] = imported.ID{Name: ref, Digest: rec.Manifest}
			}
		}
	}
	return found, nil
}

// BuildUse is a workload's use of its namespace's image. Ref is the name in its pods.
type BuildUse struct{ Namespace, Workload, Ref string }

// UseBuild returns the build that a server has named for a use, or ErrNotPresent. It notes that for LastBuild.
func (s *Store) UseBuild(use BuildUse, build string) (*Image, error) {
	full, err := Normalize(use.Ref)
	if err != nil {
		return nil, err
	}
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	rec, found := t.Refs[build]
	if !found || !isOwnedBy(build, use.Namespace) {
		return nil, fmt.Errorf("%w: %s", ErrNotPresent, build)
	}
	if name := workloadName(full, use.Workload); !slices.Contains(rec.Workloads, name) || rec.Use == imported.Unused {
		// A full disk must not stop the pod.
		if err := s.refs.update(func(t *table) error { t.moveWorkload(name, build); return nil }); err != nil {
			s.logger.Warn("a workload's build is not recorded, so its next start may need a server", "image", build, "error", err)
		}
	}
	s.touch(rec.Manifest)
	return s.open(full, rec)
}

// moveWorkload gives an entry of record.Workloads to one record, and takes it from all others.
func (t *table) moveWorkload(name, to string) {
	for ref, rec := range t.Refs {
		rec.Workloads = slices.DeleteFunc(slices.Clone(rec.Workloads), func(other string) bool { return other == name })
		if ref == to {
			rec.Workloads = appendNew(rec.Workloads, []string{name})
			if rec.Use == imported.Unused {
				rec.Use = imported.Spare
			}
		}
		t.Refs[ref] = rec
	}
}

// LastBuild returns what UseBuild last gave to a use, or else the build with the digest previous, which may be "".
func (s *Store) LastBuild(use BuildUse, previous string) (*Image, error) {
	img, err := s.LookupWorkload(use.Namespace, use.Workload, use.Ref)
	if !errors.Is(err, ErrNotPresent) || previous == "" {
		return img, err
	}
	t, loadErr := s.refs.load()
	if loadErr != nil {
		return nil, loadErr
	}
	for ref, rec := range t.Refs {
		if isOwnedBy(ref, use.Namespace) && rec.Manifest == previous {
			return s.open(use.Ref, rec)
		}
	}
	return nil, err
}

// RemoveImports forgets those of the references that are imports, and returns them. Their layers stay until Prune.
func (s *Store) RemoveImports(refs []string) (removed []string, err error) {
	err = s.refs.update(func(t *table) error {
		for _, ref := range refs {
			full, _ := Normalize(ref) // an invalid reference names no image
			if rec, found := t.Refs[full]; found && !rec.Pulled {
				delete(t.Refs, full)
				removed = append(removed, full)
			}
		}
		return nil
	})
	return removed, err
}

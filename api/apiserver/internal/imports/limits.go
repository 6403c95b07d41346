package imports

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// An image is removed only at a limit, and then the unused ones that ran longest ago go first. The limit of the
// catalog is enforced here. A node enforces its quota and the size of its disk, by the uses that it was told.

// uploadTime is how long a stored build may wait for its tag.
const uploadTime = time.Hour

// awaitsTag reports whether an item may belong to an import in flight. A build whose tag has moved on is older than
// the item that has the tag now.
func awaitsTag(item imported.Item, items []imported.Item, now time.Time) bool {
	if item.Tag != "" || now.Sub(item.Imported) >= uploadTime {
		return false
	}
	return !slices.ContainsFunc(items, func(other imported.Item) bool {
		return other.Repository == item.Repository && other.Tag != "" && !other.Imported.Before(item.Imported)
	})
}

// neededBuilds returns the builds of a catalog that must not give way.
func neededBuilds(catalog imported.Catalog, used uses, now time.Time) map[string]bool {
	needed := map[string]bool{}
	for _, item := range catalog.Items {
		if used.has(item) || awaitsTag(item, catalog.Items, now) {
			needed[item.Build().String()] = true
		}
	}
	return needed
}

// refreshUses tells a node which images of a namespace may give way to the next one. The leader does so only each minute.
func (s *Service) refreshUses(ctx context.Context, node string, catalog imported.Catalog, used uses) error {
	if len(catalog.Items) == 0 {
		return nil
	}
	list, err := s.Held(ctx, node)
	if err != nil {
		return err
	}
	builds, needed := catalog.Builds(), neededBuilds(catalog, used, s.Consensus.Now())
	changed := map[string]imported.Use{}
	for _, held := range list {
		switch {
		case !slices.Contains(builds, held.Name), !(holding{Held: held}).storesUses():
		case needed[held.Name] && held.Use == imported.Unused:
			changed[held.Name] = imported.Spare
		case !needed[held.Name]:
			changed[held.Name] = imported.Unused
		}
	}
	return s.tellUses(ctx, node, changed)
}

// unusedItems returns the items that may give way in a full catalog.
func unusedItems(catalog imported.Catalog, used uses, now time.Time) []imported.Item {
	return slices.DeleteFunc(slices.Clone(catalog.Items), func(item imported.Item) bool {
		return len(used.needing(item, catalog)) > 0 || awaitsTag(item, catalog.Items, now)
	})
}

// planRemovals completes a change that may add so many items. displaced are the builds that a node has just removed.
func (s *Service) planRemovals(ctx context.Context, c *change, added int, displaced []string) error {
	view := s.Store.View()
	catalog, err := Catalog(s.Decoder, view, c.Namespace)
	mayBeFull := len(catalog.Items)+added > maxItems
	if err != nil || (!mayBeFull && len(displaced) == 0) {
		return err
	}
	used, err := usesIn(s.Decoder, view, c.Namespace, catalog)
	if err != nil {
		return err
	}
	st, err := s.takeStock(ctx, view)
	if err != nil {
		return err
	}
	now := s.Consensus.Now()
	unused := unusedItems(catalog, used, now)
	slices.SortStableFunc(unused, func(a, b imported.Item) int { return cmp.Compare(st.idle(b, now), st.idle(a, now)) })
	for _, item := range unused {
		if build := item.Build().String(); slices.Contains(displaced, build) && st.lacks(build) {
			c.Lost = append(c.Lost, item.Name())
		} else if mayBeFull {
			c.Unused = append(c.Unused, item.Name())
		}
	}
	return nil
}

// giveWay removes what planRemovals has chosen, as far as the limit needs it, and returns the names. It spares an item
// that has come into use, or that this change has touched.
func (c *change) giveWay(catalog *imported.Catalog, used uses, limit int, now time.Time) (removed []string) {
	for i, name := range slices.Concat(c.Lost, c.Unused) {
		if i >= len(c.Lost) && len(catalog.Items) <= limit {
			break
		}
		at := slices.IndexFunc(catalog.Items, func(item imported.Item) bool { return item.Name() == name })
		if at < 0 || !catalog.Items[at].Imported.Before(now) || len(used.needing(catalog.Items[at], *catalog)) > 0 {
			continue
		}
		catalog.Remove(name)
		removed = append(removed, name.String())
	}
	return removed
}

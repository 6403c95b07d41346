package imports

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// A pass is made each collectPeriod, and within a collectTick after an import or a node's arrival.
	collectTick, collectPeriod = 10 * time.Second, time.Minute
	// orphanTime lets a deleted namespace be restored. Its volumes are kept as long.
	orphanTime = 7 * 24 * time.Hour
	// strayTime covers the moment between a node's storing of a build and its entry in the catalog.
	strayTime = 3 * time.Minute
	// listedImages is how many images a Node lists. One with a full list may have others.
	listedImages = 50
)

// collector looks after the imports for one term of leadership. It measures ages by the monotonic clock, from when it
// first saw each thing. So no wrong date removes an image early, and a new leader only delays a removal.
// Not safe for concurrent use.
type collector struct {
	*Service
	term uint64

	last        pass
	since, seen map[string]time.Time // what was surplus in the last pass, and is in this one
	searches    map[string]*search   // by namespace, and "" for an administrator's imports
	failures    map[string]failure   // of second copies, by the name on the nodes
	copying     chan copyResult      // nil unless a copy is in flight
}

// pass is what makes the next pass due when it changes.
type pass struct {
	imports importlist.Version
	nodes   int
	began   time.Time
}

// Collection returns the leader's loop for one term.
func (s *Service) Collection(term uint64) loop.Loop {
	c := &collector{Service: s, term: term}
	return loop.Loop{Name: "image collection", Reconcile: c.reconcile, Delay: collectTick, Period: collectTick}
}

// overdue notes that something is surplus, and reports whether all passes have found that for a time.
func (c *collector) overdue(key string, limit time.Duration) bool {
	since, known := c.since[key]
	if !known {
		since = time.Now()
	}
	c.seen[key] = since
	return time.Since(since) >= limit
}

func (c *collector) reconcile(ctx context.Context) (result loop.Result, errs error) {
	c.finishCopy()
	view := c.Store.View()
	now := pass{imports: importlist.VersionOf(view), nodes: view.Count("nodes", ""), began: c.last.began}
	isDue := now != c.last || time.Since(c.last.began) >= collectPeriod
	if !isDue || view.RestoreUnconfirmed() { // the operator may still choose another backup
		return result, nil
	}
	c.last = now
	c.last.began = time.Now()
	c.since, c.seen = c.seen, map[string]time.Time{}
	if now.imports == (importlist.Version{}) {
		nodes, err := resource.List[*corev1.Node](c.Decoder, view, "nodes", "")
		if err != nil || !slices.ContainsFunc(nodes, mayHaveBuilds) {
			return result, err
		}
	}
	st, err := c.takeStock(ctx, view)
	if err != nil {
		return result, err
	}
	for o := range view.List(imported.Resource, "") {
		cmd, err := c.planCollection(view, o, st)
		if err == nil && len(cmd.Ops) > 0 {
			cmd.Term = c.term
			_, err = c.Consensus.Propose(ctx, cmd) // the next pass follows a conflict
			result.Changes++
		}
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("collect the images of namespace %s: %w", o.Key.Name, err))
		}
	}
	if err := c.Consensus.ReadIndex(ctx); err != nil { // a deposed leader must remove nothing
		return result, errors.Join(errs, err)
	}
	view = c.Store.View()
	all, err := importlist.Read(view)
	if err != nil {
		return result, errors.Join(errs, err)
	}
	return result, errors.Join(errs, c.sweep(ctx, all, st), c.keepCopies(ctx, view, all, st))
}

// planCollection removes the catalog of a deleted namespace, and the unused items whose builds no node has any more.
// It returns a command without operations if a catalog is to stay as it is.
func (c *collector) planCollection(view *fsm.View, o *fsm.Object, st stock) (cmd fsm.Command, err error) {
	namespace := o.Key.Name
	catalog, inForce, err := readCatalog(c.Decoder, view, namespace)
	if err != nil && !apierrors.IsNotFound(err) {
		return cmd, err
	}
	deletion := fsm.Command{Pre: []fsm.Precondition{{Key: o.Key, Revision: o.Modified}}, Ops: []fsm.Op{resource.DeleteOp(o)}}
	if !inForce {
		if c.overdue(fmt.Sprintln("catalog", namespace, o.Modified), orphanTime) {
			return deletion, nil
		}
		return cmd, nil
	}
	used, err := c.usesOf(view, namespace, catalog.Items)
	if err != nil {
		return cmd, err
	}
	for _, item := range slices.Clone(catalog.Items) {
		isLost := st.lacks(item.Build().String()) && len(used.needing(item, catalog)) == 0
		if isLost && c.overdue(fmt.Sprintln("item", item.Name(), item.Digest, item.Imported.UnixNano()), orphanTime) {
			c.Logger.Info("forgetting an unused imported image that no node has", "image", item.Name(), "digest", item.Digest)
			catalog.Remove(item.Name())
		}
	}
	if len(catalog.Items) == 0 {
		return deletion, nil
	}
	update, err := store(view, namespace, catalog) // it also gives the catalog to a restored namespace
	if err != nil || bytes.Equal(update.Ops[0].Data, o.Data) {
		return cmd, err
	}
	return update, nil
}

// usesOf takes the items of a namespace, or an administrator's for "".
func (c *collector) usesOf(view *fsm.View, namespace string, items []imported.Item) (uses, error) {
	if c.searches == nil {
		c.searches = map[string]*search{}
	}
	if c.searches[namespace] == nil {
		c.searches[namespace] = new(search)
	}
	return c.searches[namespace].run(c.Decoder, view, namespace, items)
}

// sweep removes the builds that no catalog has from the nodes.
func (c *collector) sweep(ctx context.Context, all []imported.Import, st stock) error {
	recorded := map[string]bool{}
	for _, i := range all {
		recorded[i.Stored()] = true
	}
	strays := map[string][]string{} // by node
	for _, name := range slices.Sorted(maps.Keys(st.copies)) {
		_, reserved := wire.ImageOwner(name)
		if isBuild := reserved && imported.ParseName(name).Tag == ""; !isBuild || recorded[name] {
			continue
		}
		for _, h := range st.copies[name] {
			if c.overdue(fmt.Sprintln("stray", h.node.Name, name), strayTime) {
				strays[h.node.Name] = append(strays[h.node.Name], name)
			}
		}
	}
	return eachNode(ctx, st.nodes, func(node string) error {
		_, err := c.RemoveFrom(ctx, node, strays[node])
		return err
	})
}

func mayHaveBuilds(node *corev1.Node) bool {
	for _, image := range node.Status.Images {
		for _, name := range image.Names {
			if _, reserved := wire.ImageOwner(name); reserved {
				return true
			}
		}
	}
	return len(node.Status.Images) >= listedImages
}

// free removes those of some builds from the nodes that the namespace's catalog has no more.
func (s *Service) free(ctx context.Context, namespace string, builds []string) error {
	if err := s.Consensus.ReadIndex(ctx); err != nil {
		return err
	}
	view := s.Store.View()
	catalog, err := Catalog(s.Decoder, view, namespace)
	if err != nil {
		return err
	}
	kept := catalog.Builds()
	builds = slices.DeleteFunc(builds, func(build string) bool { return slices.Contains(kept, build) })
	nodes, err := resource.List[*corev1.Node](s.Decoder, view, "nodes", "")
	if err != nil {
		return err
	}
	return eachNode(ctx, nodes, func(node string) error {
		_, err := s.RemoveFrom(ctx, node, builds)
		return err
	})
}

package imports

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	collectPeriod = time.Minute
	// unusedTime lets a release wait for its approval, and a deleted workload be created again.
	unusedTime = 24 * time.Hour
	// orphanTime lets a deleted namespace be restored. Its volumes are kept as long.
	orphanTime = 7 * 24 * time.Hour
	// strayTime covers the moment between a node's storing of a build and its entry in the catalog.
	strayTime = 3 * time.Minute
	// listedImages is how many images a Node lists. One with a full list may have others.
	listedImages = 50
)

// collector removes the images that nothing names. It measures ages by the monotonic clock, from when it first saw each
// thing unused. So no wrong date removes an image early, and a new leader only delays a removal.
type collector struct {
	*Service
	term uint64

	mu          sync.Mutex
	since, seen map[string]time.Time // what was unused in the last pass, and is in this one
}

// Collection returns the leader's loop for one term.
func (s *Service) Collection(term uint64) loop.Loop {
	c := &collector{Service: s, term: term}
	return loop.Loop{Name: "image collection", Reconcile: c.reconcile, Delay: collectPeriod, Period: collectPeriod}
}

// overdue notes that something is unused, and reports whether all passes have found that for a time.
func (c *collector) overdue(key string, limit time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	since, known := c.since[key]
	if !known {
		since = time.Now()
	}
	c.seen[key] = since
	return time.Since(since) >= limit
}

func (c *collector) reconcile(ctx context.Context) (result loop.Result, errs error) {
	c.since, c.seen = c.seen, map[string]time.Time{}
	view := c.Store.View()
	if view.RestoreUnconfirmed() { // the operator may still choose another backup
		return result, nil
	}
	for o := range view.List(imported.Resource, "") {
		cmd, err := c.planCollection(view, o)
		if err == nil && len(cmd.Ops) > 0 {
			cmd.Term = c.term
			_, err = c.Consensus.Propose(ctx, cmd) // the next pass follows a conflict
			result.Changes++
		}
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("collect the images of namespace %s: %w", o.Key.Name, err))
		}
	}
	return result, errors.Join(errs, c.sweep(ctx))
}

// planCollection returns a command without operations if a catalog is to stay as it is.
func (c *collector) planCollection(view *fsm.View, o *fsm.Object) (cmd fsm.Command, err error) {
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
	used, err := usesIn(c.Decoder, view, namespace, catalog)
	if err != nil {
		return cmd, err
	}
	owner, _, err := resource.Get[*corev1.Namespace](c.Decoder, view, "namespaces", "", namespace)
	if err != nil {
		return cmd, err
	}
	for _, item := range slices.Clone(catalog.Items) {
		isUnused := len(used.needing(item, catalog)) == 0
		limit := unusedTime
		if item.Imported.Before(owner.CreationTimestamp.Time) { // a restore with --only may have left out its workload
			limit = orphanTime
		}
		if isUnused && c.overdue(fmt.Sprintln("item", item.Name(), item.Digest, item.Imported.UnixNano()), limit) {
			c.Logger.Info("collecting an imported image that nothing names", "image", item.Name(), "digest", item.Digest)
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

// sweep removes the builds that no catalog has from the nodes.
func (c *collector) sweep(ctx context.Context) error {
	nodes, err := resource.List[*corev1.Node](c.Decoder, c.Store.View(), "nodes", "")
	if err != nil {
		return err
	}
	nodes = slices.DeleteFunc(nodes, func(n *corev1.Node) bool { return !mayHaveBuilds(n) })
	if len(nodes) == 0 {
		return nil
	}
	if err := c.Consensus.ReadIndex(ctx); err != nil { // a deposed leader must remove nothing
		return err
	}
	kept, err := keptBuilds(c.Store.View())
	if err != nil {
		return err
	}
	return eachNode(ctx, nodes, func(node string) error {
		held, err := c.Held(ctx, node)
		if err != nil { // findings name a node that does not respond
			c.Logger.Debug("the images of a node are not collected", "node", node, "error", err)
			return nil
		}
		var strays []string
		for _, image := range held {
			_, reserved := wire.ImageOwner(image.Name)
			isBuild := reserved && imported.ParseName(image.Name).Tag == ""
			if isBuild && !kept[image.Name] && c.overdue(fmt.Sprintln("stray", node, image.Name), strayTime) {
				strays = append(strays, image.Name)
			}
		}
		_, err = c.RemoveFrom(ctx, node, strays)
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

// keptBuilds returns the builds of all catalogs, also those of deleted namespaces.
func keptBuilds(view *fsm.View) (map[string]bool, error) {
	kept := map[string]bool{}
	for o := range view.List(imported.Resource, "") {
		catalog, err := imported.DecodeCatalog(o.Data)
		if err != nil {
			return nil, err
		}
		for _, build := range catalog.Builds() {
			kept[build] = true
		}
	}
	return kept, nil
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

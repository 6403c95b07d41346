// Package images backs up the images that were imported on nodes, and puts them on other nodes.
//
//	images/CLUSTER/restic/      a repository that plain restic opens with the passphrase
//	images/CLUSTER/catalog/N    which snapshot holds which image, and which nodes had it; encrypted
//	images/CLUSTER-2/...        the same for the next passphrase, or after damage; see generations.go
//
// A snapshot is one archive for docker load, tagged with the image's name. Nodes never reach the
// repository: the leader reads an image from a node, and checks it against its digest on the way.
package images

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/fsm"
)

// Node is a node of the cluster.
type Node struct {
	Name, Architecture string
	Ready              bool
}

// Keeper works on one state of the cluster. It is safe for concurrent use, but only one Save may run.
type Keeper struct {
	Cluster string
	Nodes   []Node
	// Recorded has the digest that was last imported under each name of the nodes.
	Recorded map[string]string
	// Agents reaches the agent of the node that is a URL's host.
	Agents http.RoundTripper
	// Store is the schedule's target, or nil.
	Store vault.Store
	// Passphrase is the schedule's, and Earlier those that it had before.
	Passphrase string
	Earlier    []string
}

// Round configures one Save.
type Round struct {
	Now time.Time
	// Steps has all steps of the cluster time up to Now.
	Steps fsm.Steps
	// Retention is how long an image stays after the last node has lost it.
	Retention time.Duration
	// Allow is asked before each change of the target.
	Allow func(context.Context) error
}

// Save adds the images that the target lacks, and removes those that have expired. One that fails
// does not hold up the others. The warnings name what needs the operator, and no retry.
func (k Keeper) Save(ctx context.Context, round Round) (warnings []string, err error) {
	s := k.survey(ctx)
	generations, err := k.generations(ctx)
	if err != nil || len(s.images)+len(generations) == 0 {
		return s.problems, err
	}
	if err := round.Allow(ctx); err != nil {
		return nil, err
	}
	r, err := k.ensure(ctx, generations)
	if err != nil {
		return nil, err
	}
	r.allow = round.Allow
	var failures []error
	for _, id := range s.ids() {
		switch h := s.images[id]; {
		case r.catalog.find(id) != nil:
		case len(h.senders) == 0:
			s.problems = append(s.problems, fmt.Sprintf("image %.200q is in no backup, because an earlier release stored it; import it again", id.Name))
		default:
			if err := k.saveOne(ctx, r, id, h, round.Now); err != nil {
				failures = append(failures, fmt.Errorf("image %.200q: %w", id.Name, err))
			}
		}
	}
	r.catalog.observe(s, round)
	if warning := r.scrub(ctx, round.Now); warning != "" {
		s.problems = append(s.problems, warning)
	}
	if err := r.store(ctx); err != nil || len(failures) > 0 {
		return s.problems, errors.Join(append(failures[:min(len(failures), 3)], err)...)
	}
	if r.catalog.Damaged { // no earlier repository gives way to this one
		return s.problems, nil
	}
	if err = r.prune(ctx); err == nil {
		warnings, err = k.retire(ctx, generations, r, s, round)
		s.problems = append(s.problems, warnings...)
	}
	if err != nil && !errors.Is(err, bucket.ErrDenied) {
		s.problems = append(s.problems, "old images could not be removed: "+err.Error())
	}
	return s.problems, nil
}

func (k Keeper) saveOne(ctx context.Context, r *repository, id imported.ID, h *held, now time.Time) (err error) {
	e := entry{ID: id, Architecture: h.architecture, Saved: now, Recorded: k.Recorded[id.Name] == id.Digest}
	for _, node := range h.nodes {
		e.Holders = append(e.Holders, holder{Node: node})
	}
	for _, node := range h.senders {
		e.Snapshot, err = r.add(ctx, id, func(ctx context.Context, w io.Writer) error { return k.fromNode(ctx, w, node, id) })
		if err == nil {
			r.catalog.Images = append(r.catalog.Images, e)
			return r.store(ctx)
		}
	}
	return err
}

// List returns the images of the nodes and of the backup.
func (k Keeper) List(ctx context.Context) imported.List {
	s := k.survey(ctx)
	list := imported.List{Images: []imported.Image{}, Problems: slices.Clone(s.problems), NodeProblems: s.problems}
	repositories, err := k.openAll(ctx)
	if err != nil {
		list.Problems = append(list.Problems, "the images in the backup are unknown: "+err.Error())
	}
	var saved catalog
	for _, r := range repositories {
		for _, e := range r.catalog.Images {
			if saved.find(e.ID) == nil {
				saved.Images = append(saved.Images, e)
			}
		}
	}
	for _, e := range saved.Images {
		if s.images[e.ID] == nil {
			s.images[e.ID] = &held{architecture: e.Architecture}
		}
	}
	for _, id := range s.ids() {
		image := imported.Image{Name: id.Name, Digest: id.Digest, Architecture: s.images[id].architecture, Nodes: s.holders(id)}
		if e := saved.find(id); e != nil {
			image.Saved, image.SavedFrom = e.Saved, saved.savedFrom(e, k.Recorded)
		}
		list.Images = append(list.Images, image)
	}
	return list
}

// Copy puts an image on a node. It tries the nodes that have it, and then the backup.
func (k Keeper) Copy(ctx context.Context, c imported.Copy) error {
	if !slices.ContainsFunc(k.Nodes, func(n Node) bool { return n.Name == c.To }) {
		return fmt.Errorf("the cluster has no node %.253q", c.To)
	}
	wanted := func(id imported.ID) bool { return id.Name == c.Name && id.Digest == c.Digest }
	failure := errors.New("no node can send it, and it is in no backup; import it again")
	s := k.survey(ctx)
	ids := slices.DeleteFunc(s.ids(), func(id imported.ID) bool { return !wanted(id) })
	if slices.ContainsFunc(ids, func(id imported.ID) bool { return slices.Contains(s.holders(id), c.To) }) {
		return nil
	}
	for _, id := range ids {
		for _, node := range s.images[id].senders {
			if failure = k.toNode(ctx, c, func(ctx context.Context, w io.Writer) error { return k.fromNode(ctx, w, node, id) }); failure == nil {
				return nil
			}
		}
	}
	repositories, err := k.openAll(ctx)
	for _, r := range repositories {
		if i := slices.IndexFunc(r.catalog.Images, func(e entry) bool { return wanted(e.ID) }); i >= 0 {
			e := r.catalog.Images[i]
			return k.toNode(ctx, c, func(ctx context.Context, w io.Writer) error { return r.read(ctx, w, e.Snapshot, e.ID) })
		}
	}
	return cmp.Or(err, failure)
}

// toNode may send the archive twice. A node that is short of space erases kept data only after it has seen all of it.
func (k Keeper) toNode(ctx context.Context, c imported.Copy, archive func(context.Context, io.Writer) error) error {
	if err := k.sendArchive(ctx, c, archive); !errors.Is(err, errNotYet) {
		return err
	}
	return k.sendArchive(ctx, c, archive)
}

func (k Keeper) sendArchive(ctx context.Context, c imported.Copy, archive func(context.Context, io.Writer) error) error {
	return pipe(ctx, archive, func(ctx context.Context, in io.Reader) error {
		body, err := k.request(ctx, http.MethodPost, &url.URL{Host: c.To, Path: wire.PathImages}, io.NopCloser(in))
		if err == nil {
			defer body.Close()
			err = json.NewDecoder(io.LimitReader(body, maxHeld)).Decode(new(wire.ImageImport))
		}
		if err != nil {
			return fmt.Errorf("send it to node %s: %w", c.To, err)
		}
		return nil
	})
}

package images

import (
	"cmp"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

// catalog lists the images in the repository. Its methods are pure.
type catalog struct {
	Version int     `json:"version"`
	Images  []entry `json:"images"`
	// Orphans are snapshots that were found without a catalog, and when. They may be the only copies
	// of their images, and plain restic reads them.
	Orphans map[string]time.Time `json:"orphans,omitempty"`
	// Scrub is how far the rotating read has come.
	Scrub vault.Scrub `json:"scrub,omitzero"`
	// Damaged says that a scrub has found bad data. The repository then gets no more images.
	Damaged bool `json:"damaged,omitempty"`
}

// entry is an image that was saved and read back.
type entry struct {
	imported.ID
	Architecture string    `json:"architecture"`
	Snapshot     string    `json:"snapshot"`
	Saved        time.Time `json:"saved"`
	// Recorded says that it had been imported through the API.
	Recorded bool     `json:"recorded,omitempty"`
	Holders  []holder `json:"holders"`
}

// holder is a node that has had an image.
type holder struct {
	Node string `json:"node"`
	// Gone is when the node was first found to lack the image, or to have left the cluster.
	Gone time.Time `json:"gone,omitzero"`
	// Order numbers the rounds that have set Gone, because a wrong clock can put their dates out of order.
	// It is 0 if an earlier release has written the catalog.
	Order uint64 `json:"order,omitempty"`
}

// outlasts says whether h has had its image at least as long as the other holder.
func (h holder) outlasts(other holder) bool {
	if h.Gone.IsZero() || other.Gone.IsZero() {
		return h.Gone.IsZero()
	}
	return cmp.Or(cmp.Compare(h.Order, other.Order), h.Gone.Compare(other.Gone)) >= 0
}

// nextOrder returns a number above that of all holders.
func (c *catalog) nextOrder() (order uint64) {
	for _, e := range c.Images {
		for _, h := range e.Holders {
			order = max(order, h.Order)
		}
	}
	return order + 1
}

func (c *catalog) find(id imported.ID) *entry {
	if i := slices.IndexFunc(c.Images, func(e entry) bool { return e.ID == id }); i >= 0 {
		return &c.Images[i]
	}
	return nil
}

// observe brings the holders up to date, and drops the images that no node has had for longer
// than retention. A node that did not respond keeps what it had.
//
// Ages are real time, so no step of the cluster time shortens the retention. Only a date that no known
// step explains is replaced if it is in the future.
func (c *catalog) observe(s survey, round Round) {
	age := func(date time.Time) time.Duration { return round.Now.Sub(round.Steps.Adjust(date, round.Now)) }
	order := c.nextOrder()
	for i := range c.Images {
		e := &c.Images[i]
		present := s.holders(e.ID)
		for _, node := range present {
			if !slices.ContainsFunc(e.Holders, func(h holder) bool { return h.Node == node }) {
				e.Holders = append(e.Holders, holder{Node: node})
			}
		}
		for j := range e.Holders {
			switch h := &e.Holders[j]; {
			case slices.Contains(present, h.Node):
				*h = holder{Node: h.Node}
			case !s.silent[h.Node] && h.Gone.IsZero():
				h.Gone = round.Now
				h.Order = order
			case !s.silent[h.Node] && age(h.Gone) < 0:
				h.Gone = round.Now
			}
		}
		e.Holders = slices.DeleteFunc(e.Holders, func(h holder) bool { return !h.Gone.IsZero() && age(h.Gone) > round.Retention })
	}
	for id, found := range c.Orphans {
		if found.IsZero() || age(found) < 0 {
			c.Orphans[id] = round.Now
		} else if age(found) > round.Retention {
			delete(c.Orphans, id)
		}
	}
	c.Images = slices.DeleteFunc(c.Images, func(e entry) bool { return len(e.Holders) == 0 })
}

// savedFrom returns the nodes whose successors should get e. Where a node has had several images
// under one name, that is the last one. But if the state's record of imports names an earlier one,
// and once named the last, then the state is from before that import, and the record decides.
func (c *catalog) savedFrom(e *entry, recorded map[string]string) (nodes []string) {
	for _, h := range e.Holders {
		var last, named *entry
		var lastHolder holder
		for i := range c.Images {
			other := &c.Images[i]
			j := slices.IndexFunc(other.Holders, func(o holder) bool { return o.Node == h.Node })
			if other.Name != e.Name || j < 0 {
				continue
			}
			if last == nil || other.Holders[j].outlasts(lastHolder) {
				last, lastHolder = other, other.Holders[j]
			}
			if other.Digest == recorded[e.Name] {
				named = other
			}
		}
		if last.Recorded {
			last = cmp.Or(named, last)
		}
		if last == e {
			nodes = append(nodes, h.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

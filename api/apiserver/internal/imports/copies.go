package imports

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"path"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// keptCopies is how many nodes of each architecture keep an import in use.
	keptCopies = 2
	// copyDelay lets a pod that has just named the image get it first.
	copyDelay = 15 * time.Second
	// copyTimeout ends a copy that hangs. It is enough for 2 GB at 10 Mbit/s.
	copyTimeout = 30 * time.Minute
)

// copyBackoff spaces the attempts for one image, each of which may send all of it.
var copyBackoff = backoff.Exponential{Base: time.Minute, Limit: 6 * time.Hour}

// failure is the state of an image whose last copy has failed.
type failure struct {
	attempts int
	retry    time.Time
}

// demand is an image on the nodes, and what the cluster wants of it.
type demand struct {
	imported.Import
	// isNamed says that an object names it. isNeeded also covers an import in flight.
	isNamed, isNeeded bool
}

// keepCopies tells the nodes which copies must stay, and adds the second copies that are missing.
func (c *collector) keepCopies(ctx context.Context, view *fsm.View, all []imported.Import, st stock) error {
	demands, err := c.demandsOf(view, all)
	if err != nil {
		return err
	}
	changed := planUses(demands, st)
	err = eachNode(ctx, st.nodes, func(node string) error {
		c.tellUses(ctx, node, changed[node])
		return nil
	})
	failures := map[string]failure{}
	began := time.Now()
	for _, name := range slices.Sorted(maps.Keys(demands)) {
		f := c.failures[name]
		from, to := planCopy(demands[name], st, f.attempts)
		if to == nil {
			continue
		}
		failures[name] = f
		if !c.overdue(fmt.Sprintln("only copy", name), copyDelay) || time.Since(began) >= collectPeriod { // then the uses are due again
			c.last = pass{} // the next tick goes on
			continue
		}
		if time.Now().Before(f.retry) {
			continue
		}
		if err := c.copy(ctx, demands[name].Import, from, to.Name); err != nil {
			c.Logger.Warn("an imported image in use has got no second copy", "image", name, "from", from.node.Name, "to", to.Name, "error", err)
			failures[name] = failure{attempts: f.attempts + 1, retry: time.Now().Add(copyBackoff.Delay(f.attempts))}
			continue
		}
		delete(failures, name)
		c.Logger.Info("an imported image in use has got a second copy", "image", name, "from", from.node.Name, "to", to.Name)
		c.tellUses(ctx, to.Name, map[string]imported.Use{name: imported.Kept})
	}
	c.failures = failures
	return err
}

// demandsOf is by the name on the nodes.
func (c *collector) demandsOf(view *fsm.View, all []imported.Import) (map[string]demand, error) {
	items := map[string][]imported.Item{} // by namespace
	for _, i := range all {
		items[i.Namespace] = append(items[i.Namespace], i.Item)
	}
	maps.DeleteFunc(c.searches, func(namespace string, _ *search) bool { return items[namespace] == nil })
	demands, now := map[string]demand{}, c.Consensus.Now()
	for namespace, list := range items {
		used, err := c.usesOf(view, namespace, list)
		if err != nil {
			return nil, err
		}
		for _, item := range list {
			i := imported.Import{Namespace: namespace, Item: item}
			d := demands[i.Stored()] // a build may have several tags
			d.Import = i
			d.isNamed = d.isNamed || used.has(item)
			d.isNeeded = d.isNeeded || d.isNamed || awaitsTag(item, list, now)
			demands[i.Stored()] = d
		}
	}
	return demands, nil
}

// planUses returns the uses that must change, by node and name. Copies that are kept already come first, so
// that none is released unless two others were kept before.
func planUses(demands map[string]demand, st stock) map[string]map[string]imported.Use {
	changed := map[string]map[string]imported.Use{}
	for name, copies := range st.copies {
		d, isRecorded := demands[name]
		isKept := func(h holding) bool { return h.Use == imported.Kept }
		isNotKept := func(h holding) bool { return !isKept(h) }
		kept := map[string]int{} // by architecture and manifest: a node may have another build under an administrator's tag
		for _, h := range slices.Concat(slices.DeleteFunc(slices.Clone(copies), isNotKept), slices.DeleteFunc(slices.Clone(copies), isKept)) {
			use := imported.Spare
			switch {
			case !isRecorded:
			case !d.isNeeded:
				use = imported.Unused
			case d.isNamed && kept[h.architecture()+h.Digest] < keptCopies:
				use = imported.Kept
				kept[h.architecture()+h.Digest]++
			}
			if use == h.Use {
				continue
			}
			if changed[h.node.Name] == nil {
				changed[h.node.Name] = map[string]imported.Use{}
			}
			changed[h.node.Name][name] = use
		}
	}
	return changed
}

// planCopy returns the only copy of an image in use, and a node that can take another. to is nil if there is nothing
// to do. Each attempt chooses the next node.
//
// Any node can claim any image. So only a digest that the cluster has recorded is copied, and no node's tag moves.
func planCopy(d demand, st stock, attempts int) (from holding, to *corev1.Node) {
	if !d.isNamed {
		return from, nil
	}
	copies := st.copies[d.Stored()]
	for _, from := range copies {
		hasTwin := slices.ContainsFunc(copies, func(h holding) bool { return h.node != from.node && h.ID == from.ID })
		if hasTwin || from.Unsendable || !d.Is(from.ID) {
			continue
		}
		targets := slices.DeleteFunc(slices.Clone(st.nodes), func(n *corev1.Node) bool {
			hasName := listsImage(n, d.Stored()) || slices.ContainsFunc(copies, func(h holding) bool { return h.node == n })
			return hasName || n.Status.NodeInfo.Architecture != from.architecture() || lacksSpace(n)
		})
		if len(targets) == 0 {
			continue
		}
		first := int(crc32.ChecksumIEEE([]byte(d.Repository)) >> 1) // the builds of a repository share layers
		return from, targets[(first%len(targets)+attempts)%len(targets)]
	}
	return from, nil
}

func listsImage(node *corev1.Node, name string) bool {
	return slices.ContainsFunc(node.Status.Images, func(image corev1.ContainerImage) bool { return slices.Contains(image.Names, name) })
}

func lacksSpace(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeDiskPressure && c.Status == corev1.ConditionTrue
	})
}

func (s *Service) copy(ctx context.Context, i imported.Import, from holding, to string) error {
	ctx, cancel := context.WithTimeout(ctx, copyTimeout)
	defer cancel()
	body, err := s.openBlobs(ctx, from.node.Name, from.ID)
	if err != nil {
		return err
	}
	defer body.Close()
	blobs := &paced{Reader: body, wait: func() error { return s.Consensus.ReadIndex(ctx) }}
	if i.Namespace == "" {
		return s.importOn(ctx, to, blobs, from.ID)
	}
	// As a delivery, it counts for the namespace's quota. The node verifies it against the digest in its name.
	_, err = s.deliver(ctx, to, imported.Delivery{Build: i.Stored()}, func(out *multipart.Writer) error {
		return writeParts(out, tar.NewReader(blobs), from.ID)
	})
	return err
}

// paced gives way to Raft, whose messages share the link with the copy: a round trip to a quorum ends only when what
// was queued before it is through.
type paced struct {
	io.Reader
	wait  func() error
	fresh int // bytes since the last wait
}

func (p *paced) Read(data []byte) (int, error) {
	const paceBytes = 512 << 10
	if p.fresh >= paceBytes {
		p.fresh = 0
		if err := p.wait(); err != nil {
			return 0, err
		}
	}
	n, err := p.Reader.Read(data)
	p.fresh += n
	return n, err
}

// importOn gives a node an administrator's image. imported.Pack verifies it on the way.
func (s *Service) importOn(ctx context.Context, node string, blobs io.Reader, id imported.ID) error {
	archive, sink := io.Pipe()
	defer archive.Close()
	go func() { sink.CloseWithError(loop.Recover(ctx, func() error { return imported.Pack(sink, blobs, id) })) }()
	target := url.URL{Scheme: "http", Host: node, Path: wire.PathImages}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), archive)
	if err != nil {
		return err
	}
	return s.exchange(req, new(wire.ImageImport))
}

// writeParts turns the input of imported.Pack into the parts of a delivery.
func writeParts(out *multipart.Writer, blobs *tar.Reader, id imported.ID) error {
	metadata, err := imported.ReadMetadata(blobs, id)
	if err != nil {
		return err
	}
	for digest, blob := range metadata {
		if err := imported.WritePart(out, imported.PartMetadata, digest, bytes.NewReader(blob)); err != nil {
			return err
		}
	}
	for {
		h, err := blobs.Next()
		if errors.Is(err, io.EOF) {
			return out.Close()
		}
		if err == nil {
			err = imported.WritePart(out, imported.PartLayer, "sha256:"+path.Base(h.Name), blobs)
		}
		if err != nil {
			return err
		}
	}
}

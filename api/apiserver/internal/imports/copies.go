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
	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/api/wire/imported/secondcopy"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// keptCopies is how many nodes of each architecture keep an import in use.
	keptCopies = 2
	// copyDelay lets a pod that has just named the image get it first.
	copyDelay = 15 * time.Second
	// absentDelay is copyDelay if a node that is away has the image too. It may only reboot.
	absentDelay = 15 * time.Minute
	// stallTimeout ends a copy that stands still. A node reads a layer once before it sends it, and unpacks at the end.
	stallTimeout = 5 * time.Minute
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
		if err := c.tellUses(ctx, node, changed[node]); err != nil { // the next pass repeats it
			c.Logger.Debug("a node has not learned which imports are in use", "node", node, "error", err)
		}
		return nil
	})
	failures := map[string]failure{}
	for _, name := range slices.Sorted(maps.Keys(demands)) {
		f := c.failures[name]
		from, to := planCopy(demands[name], st, f.attempts)
		if to == nil {
			continue
		}
		failures[name] = f
		delay := copyDelay
		if slices.ContainsFunc(st.absent, func(n *corev1.Node) bool { return listsImage(n, name) }) {
			delay = absentDelay
		}
		switch isDue := c.overdue(fmt.Sprintln("only copy", name), delay); {
		case !isDue && delay == copyDelay:
			c.last = pass{} // the next tick goes on
		case isDue && c.copying == nil && !time.Now().Before(f.retry):
			c.startCopy(ctx, demands[name].Import, from, to.Name)
		}
	}
	c.failures = failures
	return err
}

type copyResult struct {
	name, from, to string
	err            error
}

// startCopy works beside the loop, so that a slow copy delays no news of a use.
func (c *collector) startCopy(ctx context.Context, i imported.Import, from holding, to string) {
	done := make(chan copyResult, 1)
	c.copying = done
	loop.Go(ctx, func() {
		err := loop.Recover(ctx, func() error { return c.copy(ctx, i, from, to) })
		done <- copyResult{name: i.Stored(), from: from.node.Name, to: to, err: err}
	})
}

// finishCopy makes a pass due if the copy in flight has ended.
func (c *collector) finishCopy() {
	select {
	case r := <-c.copying:
		c.copying, c.last = nil, pass{}
		if r.err == nil {
			c.Logger.Info("an imported image in use has got a second copy", "image", r.name, "from", r.from, "to", r.to)
			return
		}
		c.Logger.Warn("an imported image in use has got no second copy", "image", r.name, "from", r.from, "to", r.to, "error", r.err)
		attempts := c.failures[r.name].attempts
		c.failures[r.name] = failure{attempts: attempts + 1, retry: time.Now().Add(copyBackoff.Delay(attempts))}
	default:
	}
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

// planUses returns the uses that must change, by node and name, and all that are Unused, because a node trusts that
// only for minutes. Copies that are kept already come first, so that none is released unless two others were kept before.
func planUses(demands map[string]demand, st stock) map[string]map[string]imported.Use {
	changed := map[string]map[string]imported.Use{}
	for name, copies := range st.copies {
		d, isRecorded := demands[name]
		isKept := func(h holding) bool { return h.Use == imported.Kept }
		isNotKept := func(h holding) bool { return !isKept(h) }
		kept := map[string]int{} // by architecture and manifest: a node may have another build under an administrator's tag
		for _, h := range slices.Concat(slices.DeleteFunc(slices.Clone(copies), isNotKept), slices.DeleteFunc(slices.Clone(copies), isKept)) {
			if !h.storesUses() {
				continue
			}
			use := imported.Spare
			switch {
			case !isRecorded:
			case !d.isNeeded:
				use = imported.Unused
			case d.isNamed && kept[h.architecture()+h.Digest] < keptCopies:
				use = imported.Kept
				kept[h.architecture()+h.Digest]++
			}
			if use == h.Use && use != imported.Unused {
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
		// An administrator's record has the manifest of one architecture. Those of the others share its index.
		isRecorded := slices.ContainsFunc(copies, func(h holding) bool {
			return d.Is(h.ID) && (h.node == from.node || (h.Index != "" && h.Index == from.Index))
		})
		if hasTwin || from.Unsendable || !isRecorded {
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
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stall := time.AfterFunc(stallTimeout, cancel)
	defer stall.Stop()
	body, err := s.openBlobs(ctx, from.node.Name, from.ID)
	if err != nil {
		return err
	}
	defer body.Close()
	blobs := &paced{Reader: body, wait: func() error {
		stall.Reset(stallTimeout)
		return s.Consensus.ReadIndex(ctx)
	}}
	if i.Namespace == "" {
		return s.importOn(ctx, to, blobs, from.ID)
	}
	// As a delivery, it counts for the namespace's quota. The node verifies it against the digest in its name.
	target := url.URL{Host: to, Path: secondcopy.PathBuild}
	_, err = s.deliver(ctx, target, imported.Delivery{Build: i.Stored()}, func(out *multipart.Writer) error {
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
	target := url.URL{Scheme: "http", Host: node, Path: secondcopy.PathArchive}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), archive)
	if err != nil {
		return err
	}
	if err := s.exchange(req, new(wire.ImageImport)); err != nil {
		return err
	}
	all, err := importlist.OfAdministrators(s.Store.View())
	if err == nil && !slices.ContainsFunc(all, func(i imported.Import) bool { return i.Stored() == id.Name }) { // it was removed meanwhile
		_, err = s.RemoveFrom(ctx, node, []string{id.Name})
	}
	return err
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

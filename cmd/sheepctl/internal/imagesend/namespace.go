package imagesend

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// Release is one archive on its way into a namespace; package imported has the protocol.
type Release struct {
	// Upload has the configuration and the output. Its Archive is not used.
	*Upload
	Namespace string
	Archive   Archive
	// From is the namespace of an Original, or "".
	From string
	// Request has the options. Run adds the tags and the layers.
	Request imported.Release

	images   Platforms
	uploaded atomic.Int64 // bytes of layers

	holdersMu sync.Mutex
	holders   map[string][]string
}

// Run changes no tag unless every selected node that responds has stored every image.
func (r *Release) Run(ctx context.Context) error {
	if err := r.read(); err != nil {
		return err
	}
	var plan imported.Plan
	if err := r.step(ctx, imported.StepPlan, &plan); err != nil {
		return err
	}
	r.holders = map[string][]string{}
	maps.Copy(r.holders, plan.Holders)
	targets, err := r.images.Choose(plan.Targets, r.ErrOut)
	if err != nil {
		return err
	}
	stored, err := r.sendAll(ctx, targets)
	if err != nil {
		return err
	}
	r.printf(r.ErrOut, "uploaded %s of layers\n", input.FormatSize(r.uploaded.Load()))
	var moves []imported.Move
	if err := r.step(ctx, imported.StepTag, &moves); err != nil {
		return err
	}
	for _, target := range stored {
		var names []string
		for name := range r.images.Digests([]imported.Target{target}) {
			names = append(names, imported.NameIn(r.Namespace, name))
		}
		for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
			r.printf(r.Out, "%s: imported %s\n", target.Node, name)
		}
	}
	for _, move := range moves {
		r.printf(r.ErrOut, "moved the tag %s from %.19s to %.19s; running pods keep their build until they restart\n",
			move.Image, move.From, move.To)
	}
	return r.printErr
}

// read completes the request from the archive.
func (r *Release) read() (err error) {
	if r.images, err = ReadPlatforms(r.Archive); err != nil {
		return err
	}
	r.Request.Tags = map[string]string{}
	for _, architecture := range architectures {
		for _, image := range r.images[architecture] {
			for _, original := range image.Names {
				name := imported.NameIn(r.Namespace, original)
				if other := r.Request.Tags[name]; other != "" && other != image.Digest {
					return fmt.Errorf("two images of the archive would get the name %s: tag them differently", name)
				}
				r.Request.Tags[name] = image.Digest
			}
			for _, layer := range image.Layers {
				r.Request.Layers = append(r.Request.Layers, layer.DiffID)
			}
		}
	}
	r.Request.Layers = slices.Compact(slices.Sorted(slices.Values(r.Request.Layers)))
	return nil
}

func (r *Release) query(step string) url.Values {
	query := url.Values{imported.ParamStep: {step}}
	if r.From != "" {
		query.Set(imported.ParamFrom, r.From)
	}
	return query
}

func (r *Release) step(ctx context.Context, step string, response any) error {
	body, err := jsonBody(r.Request)
	if err != nil {
		return err
	}
	return r.request(ctx, "server", call{http.MethodPost, namespacePath(r.Namespace), r.query(step), body}, response)
}

// sendAll returns the nodes that have all images. Until a node of an architecture has them, it serves one node at a
// time, so that each layer is uploaded once.
func (r *Release) sendAll(ctx context.Context, targets []imported.Target) (stored []imported.Target, err error) {
	errs := make([]error, len(targets))
	seeded := map[string]bool{}
	var rest errgroup.Group
	rest.SetLimit(parallel)
	for i, target := range targets {
		switch {
		case target.Problem != "":
			errs[i] = &statusError{code: http.StatusServiceUnavailable, message: target.Problem}
		case seeded[target.Architecture]:
			rest.Go(func() error {
				errs[i] = r.sendTo(ctx, target)
				return errs[i]
			})
		default:
			errs[i] = r.sendTo(ctx, target)
			seeded[target.Architecture] = errs[i] == nil
			if errs[i] != nil && !isAbsent(errs[i]) { // the others would get the same upload in vain
				_ = rest.Wait() // errs has the errors
				return nil, r.refused(targets[i:i+1], errs[i:i+1])
			}
		}
	}
	_ = rest.Wait() // errs has the errors
	for i, target := range targets {
		if errs[i] == nil {
			stored = append(stored, target)
		} else if isAbsent(errs[i]) {
			r.printf(r.ErrOut, "Warning: node %s has not got the images: %v\n", target.Node, errs[i])
		}
	}
	if err := r.refused(targets, errs); err != nil {
		return nil, err
	}
	if len(stored) == 0 {
		return nil, errors.New("no node has got the images, so no tag has changed")
	}
	return stored, nil
}

// isAbsent recognizes a node that is down. It gets an image from the others when a pod needs that.
func isAbsent(err error) bool { return codeOf(err) == http.StatusServiceUnavailable }

func (r *Release) refused(targets []imported.Target, errs []error) error {
	var nodes []string
	for i, err := range errs {
		if err != nil && !isAbsent(err) {
			r.printf(r.ErrOut, "%s: failed: %v\n", targets[i].Node, err)
			nodes = append(nodes, targets[i].Node)
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	return fmt.Errorf("the import failed on %s, so no tag has changed", strings.Join(nodes, ", "))
}

func (r *Release) sendTo(ctx context.Context, target imported.Target) error {
	for _, image := range r.images.For(target.Architecture) {
		builds := map[string]bool{}
		for _, name := range image.Names {
			repository := imported.ParseName(imported.NameIn(r.Namespace, name)).Repository
			builds[imported.Name{Repository: repository, Digest: image.Digest}.String()] = true
		}
		for _, build := range slices.Sorted(maps.Keys(builds)) {
			shipment := imported.Shipment{Node: target.Node, Build: build, Holders: r.holdersOf(image)}
			err := r.ship(ctx, shipment, image)
			if codeOf(err) == http.StatusFailedDependency && r.From == "" {
				r.printf(r.ErrOut, "%s: retrying: %v\n", target.Node, err)
				shipment.Holders = nil
				err = r.ship(ctx, shipment, image)
			}
			if err != nil {
				return err
			}
			r.noteHolder(target.Node, image)
		}
	}
	return nil
}

func (r *Release) holdersOf(image imported.Content) map[string][]string {
	r.holdersMu.Lock()
	defer r.holdersMu.Unlock()
	holders := map[string][]string{}
	for _, layer := range image.Layers {
		if nodes := r.holders[layer.DiffID]; len(nodes) > 0 {
			holders[layer.DiffID] = nodes
		}
	}
	return holders
}

// noteHolder puts a node first among the holders of an image's layers, so that the nodes share the sending.
func (r *Release) noteHolder(node string, image imported.Content) {
	const others = 2
	r.holdersMu.Lock()
	defer r.holdersMu.Unlock()
	for _, layer := range image.Layers {
		if nodes := r.holders[layer.DiffID]; !slices.Contains(nodes, node) {
			r.holders[layer.DiffID] = append([]string{node}, nodes[:min(len(nodes), others)]...)
		}
	}
}

// ship is imported.StepSend. It uploads the layers for which the shipment has no holders.
func (r *Release) ship(ctx context.Context, shipment imported.Shipment, image imported.Content) error {
	var layers []imported.Layer
	var size int64
	for _, layer := range image.Layers {
		isListed := slices.ContainsFunc(layers, func(other imported.Layer) bool { return other.DiffID == layer.DiffID })
		if !isListed && len(shipment.Holders[layer.DiffID]) == 0 {
			layers, size = append(layers, layer), size+layer.Size
		}
	}
	if len(layers) > 0 && r.From != "" {
		return fmt.Errorf("no node that responds has the layer %.19s: see `sheepctl get nodes`, and repeat the command", layers[0].DiffID)
	}
	if len(layers) > 0 {
		r.printf(r.ErrOut, "%s: sending %d of %d layers, %s\n", shipment.Node, len(layers), len(image.Layers), input.FormatSize(size))
	}
	form := multipart.NewWriter(io.Discard) // it only draws the boundary
	open := func(read *atomic.Int64) io.ReadCloser {
		body, sink := io.Pipe()
		go func() {
			parts := multipart.NewWriter(sink)
			err := parts.SetBoundary(form.Boundary())
			if err == nil {
				err = r.writeParts(parts, shipment, image, layers, read)
			}
			sink.CloseWithError(err)
		}()
		return body
	}
	body := &payload{contentType: form.FormDataContentType(), size: size, length: -1, open: open}
	_, err := r.store(ctx, shipment.Node, call{http.MethodPost, namespacePath(r.Namespace), r.query(imported.StepSend), body})
	return err
}

func (r *Release) writeParts(
	parts *multipart.Writer, s imported.Shipment, image imported.Content, layers []imported.Layer, read *atomic.Int64,
) error {
	if err := imported.WriteHeader(parts, s); err != nil {
		return err
	}
	for digest, blob := range image.Metadata {
		if err := imported.WritePart(parts, imported.PartMetadata, digest, bytes.NewReader(blob)); err != nil {
			return err
		}
	}
	for _, layer := range layers {
		part, err := parts.CreateFormFile(imported.PartLayer, layer.DiffID)
		if err != nil {
			return err
		}
		if err := writeLayer(io.MultiWriter(part, counter{&r.uploaded}), layer, read); err != nil {
			return fmt.Errorf("layer %.19s: %w", layer.DiffID, err)
		}
	}
	return parts.Close()
}

// writeLayer compresses a plain tar, as docker save writes it.
func writeLayer(w io.Writer, layer imported.Layer, read *atomic.Int64) error {
	const magic, magicOffset = "ustar", 257
	file, err := layer.Open()
	if err != nil {
		return err
	}
	defer file.Close()
	content := bufio.NewReaderSize(io.TeeReader(file, counter{read}), 64<<10)
	if head, _ := content.Peek(magicOffset + len(magic)); !bytes.HasSuffix(head, []byte(magic)) { // Copy gets any error again
		_, err := io.Copy(w, content)
		return err
	}
	packer, err := zstd.NewWriter(w)
	if err != nil {
		return err
	}
	_, err = io.Copy(packer, content)
	return errors.Join(err, packer.Close())
}

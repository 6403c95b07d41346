package imports

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"mime/multipart"
	"net/http"
	"net/url"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

// maxHolders is how many nodes are named and tried for one layer.
const maxHolders = 3

// Caller is a user who may import into a namespace, and into From unless that is "".
type Caller struct{ User, Namespace, From string }

// Plan is imported.StepPlan.
func (s *Service) Plan(ctx context.Context, view *fsm.View, caller Caller, r imported.Release) (plan imported.Plan, err error) {
	namespace := caller.Namespace
	catalog, err := Catalog(s.Decoder, view, namespace)
	if err != nil {
		return plan, err
	}
	used, err := usesIn(s.Decoder, view, namespace, catalog)
	if err != nil {
		return plan, err
	}
	if err := checkRelease(&r, namespace, catalog, used); err != nil {
		return plan, err
	}
	nodes, err := resource.List[*corev1.Node](s.Decoder, view, "nodes", "")
	if err != nil {
		return plan, err
	}
	if plan.Targets, err = targetsOf(r, nodes); err != nil {
		return plan, err
	}
	access, err := s.accessOf(view, catalog, caller.From)
	if err != nil {
		return plan, err
	}
	var silent map[string]bool
	plan.Holders, silent = s.findHolders(ctx, nodes, imported.LayerQuery{Access: access, Layers: r.Layers})
	for i := range plan.Targets {
		if t := &plan.Targets[i]; silent[t.Node] {
			t.Problem = "it does not respond, and will copy the images when a pod needs them"
		}
	}
	return plan, nil
}

// accessOf adds the builds of another namespace, unless from is "".
func (s *Service) accessOf(view *fsm.View, own imported.Catalog, from string) (imported.Access, error) {
	if from == "" {
		return imported.Access{Builds: own.Builds()}, nil
	}
	other, err := Catalog(s.Decoder, view, from)
	return imported.Access{Builds: slices.Concat(own.Builds(), other.Builds())}, err
}

func targetsOf(r imported.Release, nodes []*corev1.Node) (targets []imported.Target, err error) {
	selector, err := labels.Parse(r.Selector)
	if err != nil {
		return nil, apierrors.NewBadRequest("the selector is invalid: " + err.Error())
	}
	for _, name := range r.Nodes {
		if !slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return n.Name == name }) {
			return nil, apierrors.NewNotFound(corev1.Resource("nodes"), name)
		}
	}
	for _, n := range nodes {
		isNamed := len(r.Nodes) == 0 || slices.Contains(r.Nodes, n.Name)
		if isNamed && selector.Matches(labels.Set(n.Labels)) {
			targets = append(targets, imported.Target{Node: n.Name, Architecture: n.Status.NodeInfo.Architecture, Problem: problemOf(n)})
		}
	}
	if len(targets) == 0 {
		return nil, apierrors.NewBadRequest("no node is selected")
	}
	return targets, nil
}

// eachNode calls do for the nodes that can take images, several at once, and joins the errors.
func eachNode(ctx context.Context, nodes []*corev1.Node, do func(node string) error) error {
	errs := make([]error, len(nodes))
	var group errgroup.Group
	group.SetLimit(askParallel)
	for i, node := range nodes {
		if problemOf(node) == "" {
			group.Go(func() error {
				errs[i] = loop.Recover(ctx, func() error { return do(node.Name) })
				return nil
			})
		}
	}
	return errors.Join(group.Wait(), errors.Join(errs...))
}

func (s *Service) findHolders(ctx context.Context, nodes []*corev1.Node, query imported.LayerQuery) (map[string][]string, map[string]bool) {
	var mu sync.Mutex
	holders, silent := map[string][]string{}, map[string]bool{}
	err := eachNode(ctx, nodes, func(node string) error {
		found, err := s.layersOn(ctx, node, query)
		mu.Lock()
		defer mu.Unlock()
		silent[node] = err != nil
		for _, layer := range query.Layers {
			if _, has := found[layer]; has && len(holders[layer]) < maxHolders {
				holders[layer] = append(holders[layer], node)
			}
		}
		return err
	})
	if err != nil {
		s.Logger.Debug("some nodes have not listed their layers", "error", err)
	}
	return holders, silent
}

func (s *Service) layersOn(ctx context.Context, node string, query imported.LayerQuery) (found map[string]imported.ID, err error) {
	err = s.ask(ctx, http.MethodPost, url.URL{Host: node, Path: imported.PathLayers}, query, &found)
	return found, err
}

// Send is imported.StepSend. The node decides which layers the namespace may use, so a client's holders are only hints.
func (s *Service) Send(ctx context.Context, view *fsm.View, caller Caller, body io.Reader, boundary string) (
	result imported.Shipped, err error,
) {
	namespace := caller.Namespace
	t := transfer{Service: s, view: view, body: body}
	parts := multipart.NewReader(body, boundary)
	if err := imported.ReadHeader(parts, &t.Shipment); err != nil {
		return result, apierrors.NewBadRequest(err.Error())
	}
	build := imported.ParseName(t.Build)
	if err := build.Check(namespace); err != nil {
		return result, apierrors.NewBadRequest(err.Error())
	}
	if build.Tag != "" || build.String() != t.Build {
		return result, apierrors.NewBadRequest("the name of a build is REPOSITORY@DIGEST")
	}
	catalog, err := Catalog(s.Decoder, view, namespace)
	if err != nil {
		return result, err
	}
	if err := t.prepare(ctx, caller, catalog); err != nil {
		return result, err
	}
	target := url.URL{Host: t.Node, Path: imported.PathReceive}
	received, err := s.deliver(ctx, target, imported.Delivery{Access: t.access, Build: t.Build}, func(out *multipart.Writer) error {
		return t.write(ctx, out, parts)
	})
	if err != nil {
		return result, err
	}
	item := imported.Item{Repository: build.Repository, Digest: build.Digest, Size: received.Size}
	if received.Manifest != build.Digest && imported.IsDigest(received.Manifest) {
		item.Manifests = []string{received.Manifest}
	}
	c := change{Namespace: namespace, UID: catalog.UID, User: caller.User, Stored: &item}
	if err := s.planRemovals(ctx, &c, 1, received.Removed); err != nil {
		return result, err
	}
	changed, err := s.forward(ctx, c)
	if err != nil {
		return result, err
	}
	result.Images = []wire.ImportedImage{{Name: build.Repository, Digest: build.Digest, Devices: received.Devices}}
	for _, item := range catalog.Items {
		if name := item.Name().String(); slices.Contains(changed.Removed, name) || slices.Contains(received.Removed, item.Build().String()) {
			result.Removed = append(result.Removed, name)
		}
	}
	return result, nil
}

// transfer is one build on its way to one node.
type transfer struct {
	*Service
	imported.Shipment
	view   *fsm.View
	access imported.Access
	body   io.Reader // the client's
}

// errNodeDone ends the writing of a body that the node reads no more.
var errNodeDone = errors.New("the node has responded")

// prepare refuses what can be refused before the upload, and asks the node which layers it has.
func (t *transfer) prepare(ctx context.Context, caller Caller, catalog imported.Catalog) error {
	used, err := usesIn(t.Decoder, t.view, caller.Namespace, catalog)
	if err != nil {
		return err
	}
	_, isKnown := catalog.Find(imported.ParseName(t.Build))
	if !isKnown && len(catalog.Items) >= maxItems && len(unusedItems(catalog, used, t.Consensus.Now())) == 0 {
		return tooMany(caller.Namespace)
	}
	if t.access, err = t.accessOf(t.view, catalog, caller.From); err != nil {
		return err
	}
	if err := t.checkNode(t.Node); err != nil {
		return err
	}
	present, err := t.layersOn(ctx, t.Node, imported.LayerQuery{Access: t.access, Layers: slices.Sorted(maps.Keys(t.Holders))})
	if err != nil {
		return err
	}
	maps.DeleteFunc(t.Holders, func(layer string, _ []string) bool { return present[layer].Name != "" })
	return t.refreshUses(ctx, t.Node, catalog, used)
}

// deliver puts a build on a node. It calls write in the caller's goroutine, so that no read of an upload outlives its request.
func (s *Service) deliver(ctx context.Context, target url.URL, delivery imported.Delivery, write func(*multipart.Writer) error) (
	received imported.Received, err error,
) {
	body, sink := io.Pipe()
	out := multipart.NewWriter(sink)
	target.Scheme = "http"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), io.NopCloser(body))
	if err != nil {
		return received, err
	}
	req.Header.Set("Content-Type", out.FormDataContentType())
	responded := make(chan error, 1)
	go func() {
		defer body.CloseWithError(errNodeDone)
		responded <- loop.Recover(ctx, func() error { return s.exchange(req, &received) })
	}()
	writeErr := imported.WriteHeader(out, delivery)
	if writeErr == nil {
		writeErr = write(out)
	}
	sink.CloseWithError(writeErr)
	if err := <-responded; writeErr == nil || errors.Is(writeErr, errNodeDone) {
		return received, err
	}
	return received, writeErr
}

func (t *transfer) checkNode(name string) error {
	node, found, err := resource.Get[*corev1.Node](t.Decoder, t.view, "nodes", "", name)
	switch {
	case err != nil:
		return err
	case !found:
		return apierrors.NewNotFound(corev1.Resource("nodes"), name)
	case problemOf(node) != "":
		return apierrors.NewServiceUnavailable(fmt.Sprintf("node %s takes no image: %s", name, problemOf(node)))
	}
	return nil
}

// write sends the client's parts, and then the layers from other nodes.
func (t *transfer) write(ctx context.Context, out *multipart.Writer, parts *multipart.Reader) error {
	for {
		part, err := parts.NextRawPart()
		if err == io.EOF { // a truncated body gives an error that only wraps it
			break
		}
		if err == nil {
			err = imported.WritePart(out, part.FormName(), part.FileName(), part)
		}
		if errors.Is(err, errNodeDone) {
			return err
		}
		if err != nil {
			return apierrors.NewBadRequest("read the upload: " + err.Error())
		}
	}
	// The caller takes an upload for stalled until its end was read.
	if _, err := io.Copy(io.Discard, t.body); err != nil {
		return apierrors.NewBadRequest("read the upload: " + err.Error())
	}
	for _, layer := range slices.Sorted(maps.Keys(t.Holders)) {
		err := t.relay(ctx, out, layer)
		if errors.Is(err, errNodeDone) {
			return err
		}
		if err != nil {
			const text = "no node has sent the layer %.71s, so it must be uploaded: %v"
			return refusal(http.StatusFailedDependency, metav1.StatusReasonUnknown, text, layer, err)
		}
	}
	return out.Close()
}

// relay sends a layer from the first of its holders that begins to send it.
func (t *transfer) relay(ctx context.Context, out *multipart.Writer, layer string) error {
	err := errors.New("the upload names no node for it")
	holders := t.Holders[layer]
	for _, node := range holders[:min(len(holders), maxHolders)] {
		var blob io.ReadCloser
		if blob, err = t.open(ctx, node, layer); err == nil {
			defer blob.Close()
			return imported.WritePart(out, imported.PartLayer, layer, blob)
		}
	}
	return err
}

func (t *transfer) open(ctx context.Context, node, layer string) (io.ReadCloser, error) {
	if err := t.checkNode(node); err != nil {
		return nil, err
	}
	found, err := t.layersOn(ctx, node, imported.LayerQuery{Access: t.access, Layers: []string{layer}})
	if err != nil {
		return nil, err
	}
	image, has := found[layer]
	if !has {
		return nil, fmt.Errorf("node %s has it in no image of this namespace", node)
	}
	query := url.Values{
		wire.ImageParamName: {image.Name}, wire.ImageParamDigest: {image.Digest},
		wire.ImageParamBlob: {layer}, wire.ImageParamNode: {t.Node},
	}
	target := url.URL{Scheme: "http", Host: node, Path: wire.PathImageBlob, RawQuery: query.Encode()}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := t.Agents(req)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}

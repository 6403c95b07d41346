// Package imports is the servers' part of the images that namespaces import; package imported has the protocol.
// A server stores no layer. It keeps each namespace's catalog, and relays layers from the client and between nodes.
//
//	send.go      plans an import, and puts a build on a node
//	export.go    reads an image from a node
//	change.go    changes a catalog, on the leader
//	uses.go      finds the objects that name an image; mentions.go reads one object
//	stock.go     asks the nodes what they have
//	limits.go    chooses the unused images that give way to a new one
//	collect.go   is the leader's loop, and removes what no catalog has
//	copies.go    keeps two copies of each import in use, an administrator's too
//
// No search finds every use of an image. So age alone removes no image of a namespace that exists.
package imports

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/tunnel"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// askTimeout limits a request to a node that carries no layer.
	askTimeout  = 10 * time.Second
	askParallel = 16
	maxResponse = 4 << 20
)

// Consensus is a part of apiserver.Consensus.
type Consensus interface {
	Leadership() (term uint64, leading bool)
	Propose(context.Context, fsm.Command) (fsm.Result, error)
	Forward(context.Context, *wire.Request) (*wire.Response, error)
	ReadIndex(context.Context) error
	Now() time.Time
}

// Service is safe for concurrent use. All fields are required. Its callers authorize the requests, and its errors are
// those of the API.
type Service struct {
	Store     *fsm.Store
	Decoder   *resource.Decoder
	Consensus Consensus
	// Agents sends a request to the agent of the URL's host; see tunnel.Tunnel.Send.
	Agents func(*http.Request) (*http.Response, error)
	Logger hclog.Logger
}

func keyOf(namespace string) fsm.Key { return fsm.Key{Resource: imported.Resource, Name: namespace} }

// Catalog returns the images of a namespace, with its UID. The catalog of a deleted namespace serves a later one only
// if a restore has made that.
func Catalog(d *resource.Decoder, view *fsm.View, namespace string) (imported.Catalog, error) {
	catalog, _, err := readCatalog(d, view, namespace)
	return catalog, err
}

// readCatalog also reports whether the stored catalog is the namespace's.
func readCatalog(d *resource.Decoder, view *fsm.View, name string) (catalog imported.Catalog, inForce bool, err error) {
	namespace, found, err := resource.Get[*corev1.Namespace](d, view, "namespaces", "", name)
	if err != nil {
		return catalog, false, err
	}
	if !found {
		return catalog, false, apierrors.NewNotFound(corev1.Resource("namespaces"), name)
	}
	catalog.UID = string(namespace.UID)
	o := view.Get(keyOf(name))
	if o == nil {
		return catalog, false, nil
	}
	stored, err := imported.DecodeCatalog(o.Data)
	if err != nil {
		return catalog, false, err
	}
	isRestored := namespace.Annotations[volumebackup.AnnotationRestoredFrom] == "namespace/"+stored.UID
	if stored.UID != catalog.UID && !isRestored {
		return catalog, false, nil
	}
	catalog.Items = stored.Items
	return catalog, true, nil
}

// List returns a namespace's images by name.
func (s *Service) List(view *fsm.View, namespace string) ([]imported.Listed, error) {
	catalog, err := Catalog(s.Decoder, view, namespace)
	if err != nil {
		return nil, err
	}
	used, err := usesIn(s.Decoder, view, namespace, catalog)
	if err != nil {
		return nil, err
	}
	list := []imported.Listed{}
	for _, item := range catalog.Items {
		list = append(list, imported.Listed{Item: item, UsedBy: used.needing(item, catalog)})
	}
	slices.SortFunc(list, func(a, b imported.Listed) int { return strings.Compare(a.Name().String(), b.Name().String()) })
	return list, nil
}

// problemOf says why a node can take no image now, or returns "".
func problemOf(node *corev1.Node) string {
	switch {
	case !nodefeature.SupportedAgent(node):
		return "its agent has an earlier release, so it gets no pod with these images until it is upgraded"
	case wire.VerdictOf(node) != wire.Reachable:
		return "it is unreachable, and will copy the images when a pod needs them"
	}
	return ""
}

// ask sends JSON to a node's agent, and decodes its response. body may be nil.
func (s *Service) ask(ctx context.Context, method string, target url.URL, body, response any) error {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	var content io.Reader
	if body != nil {
		data, err := json.Marshal(body)
		if err != nil {
			return err
		}
		content = bytes.NewReader(data)
	}
	target.Scheme = "http"
	req, err := http.NewRequestWithContext(ctx, method, target.String(), content)
	if err != nil {
		return err
	}
	if err = s.exchange(req, response); err != nil && ctx.Err() != nil {
		return tunnel.Unreachable(target.Host, ctx.Err())
	}
	return err
}

func (s *Service) exchange(req *http.Request, response any) error {
	resp, err := s.Agents(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxResponse)).Decode(response); err != nil {
		return tunnel.Unreachable(req.URL.Host, fmt.Errorf("read its response: %w", err))
	}
	return nil
}

// Held returns the imports on a node.
func (s *Service) Held(ctx context.Context, node string) (held []imported.Held, err error) {
	err = s.ask(ctx, http.MethodGet, url.URL{Host: node, Path: imported.PathHeld}, nil, &held)
	return held, err
}

// RemoveFrom removes imports from a node, and returns those that it had.
func (s *Service) RemoveFrom(ctx context.Context, node string, names []string) ([]string, error) {
	const perRequest = 50
	all := []string{}
	for some := range slices.Chunk(names, perRequest) {
		var removed []string
		target := url.URL{Host: node, Path: imported.PathRemove, RawQuery: url.Values{wire.ImageParamName: some}.Encode()}
		if err := s.ask(ctx, http.MethodDelete, target, nil, &removed); err != nil {
			return all, err
		}
		all = append(all, removed...)
	}
	return all, nil
}

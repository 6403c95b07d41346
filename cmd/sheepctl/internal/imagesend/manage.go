package imagesend

import (
	"context"
	"net/http"
	"net/url"

	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// parallelAsks is how many nodes get a request without layers at once.
const parallelAsks = 16

// ListIn returns the images of a namespace.
func (u *Upload) ListIn(ctx context.Context, namespace string) (list []imported.Listed, err error) {
	err = u.request(ctx, "server", call{method: http.MethodGet, path: namespacePath(namespace)}, &list)
	return list, err
}

// RemoveIn removes images of a namespace, or none if one is unknown or in use.
func (u *Upload) RemoveIn(ctx context.Context, namespace string, names []string) error {
	query := url.Values{wire.ImageParamName: names}
	return u.request(ctx, "server", call{method: http.MethodDelete, path: namespacePath(namespace), query: query}, new([]string))
}

// NodeResult is one node's response.
type NodeResult[Item any] struct {
	Node  string
	Items []Item
	Err   error
}

// ListOn returns the imports of each node.
func (u *Upload) ListOn(ctx context.Context, nodes []string) []NodeResult[imported.Held] {
	return askNodes[imported.Held](ctx, u, nodes, http.MethodGet, nil)
}

// RemoveOn removes imports from nodes, and returns those that each had.
func (u *Upload) RemoveOn(ctx context.Context, nodes, names []string) []NodeResult[string] {
	return askNodes[string](ctx, u, nodes, http.MethodDelete, url.Values{wire.ImageParamName: names})
}

// askNodes asks several nodes at once, and returns the results in the order of the nodes.
func askNodes[Item any](ctx context.Context, u *Upload, nodes []string, method string, query url.Values) []NodeResult[Item] {
	results := make([]NodeResult[Item], len(nodes))
	var group errgroup.Group
	group.SetLimit(parallelAsks)
	for i, node := range nodes {
		group.Go(func() error {
			r := &results[i]
			r.Node = node
			r.Err = u.request(ctx, node, call{method: method, path: nodePath(node), query: query}, &r.Items)
			return nil
		})
	}
	_ = group.Wait() // results has the errors
	return results
}

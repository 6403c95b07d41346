package tunnel

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/wire/postmortem"
)

const (
	// maxDeletedPods limits a list, and maxDeletedBytes what one agent may send for it.
	maxDeletedPods, maxDeletedBytes = 100, 272 << 10
	// deletedPodsTimeout is how long an agent may take to respond, with the wait for its stream.
	deletedPodsTimeout = 10 * time.Second
)

// DeletedPodsBytes estimates the memory that DeletedPods needs for so many nodes.
func DeletedPodsBytes(nodes int) int64 { return int64(min(nodes, maxAsked)+2) * maxDeletedBytes }

// DeletedPods merges the lists that the nodes' agents serve at target. It names each node that gave none.
func (t *Tunnel) DeletedPods(ctx context.Context, nodes []string, target url.URL) *postmortem.List {
	all := &postmortem.List{Pods: []postmortem.Pod{}}
	if target.Query().Has(postmortem.ParamSince) {
		all.Nodes = []string{}
	}
	var mu sync.Mutex
	var asked errgroup.Group
	asked.SetLimit(maxAsked)
	for _, node := range nodes {
		asked.Go(func() error {
			list, err := t.askDeletedPods(ctx, node, target)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				all.Unavailable = append(all.Unavailable, postmortem.Unavailable{
					Node: node, Message: err.Error(), NoAgent: apierrors.HasStatusCause(err, causeAbsent),
				})
				return nil
			}
			all.Pods, all.Omitted = append(all.Pods, list.Pods...), all.Omitted+list.Omitted
			all.Keep(maxDeletedPods)
			if list.HasLines {
				all.Nodes = append(all.Nodes, node)
			}
			return nil
		})
	}
	_ = asked.Wait() // errors are in the list
	slices.SortFunc(all.Unavailable, func(a, b postmortem.Unavailable) int { return strings.Compare(a.Node, b.Node) })
	slices.Sort(all.Nodes)
	return all
}

func (t *Tunnel) askDeletedPods(ctx context.Context, node string, target url.URL) (*postmortem.List, error) {
	ctx, cancel := context.WithTimeout(ctx, deletedPodsTimeout)
	defer cancel()
	target.Host = node
	resp, err := t.Get(UnlessAbsent(ctx), &target)
	if errors.Is(err, context.DeadlineExceeded) {
		return nil, fmt.Errorf("node %s did not respond in time", node)
	}
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	list := &postmortem.List{}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxDeletedBytes)).Decode(list); err != nil {
		return nil, fmt.Errorf("the response of node %s is incomplete: %w", node, err)
	}
	for i := range list.Pods {
		list.Pods[i].Node = node // an agent speaks only for its own node
	}
	return list, nil
}

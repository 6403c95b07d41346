package imports

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

// holding is a node's copy of an import.
type holding struct {
	imported.Held
	node *corev1.Node
}

func (h holding) architecture() string { return h.node.Status.NodeInfo.Architecture }

// storesUses is false for an agent of v0.11.0.
func (h holding) storesUses() bool { return h.Idle > 0 || h.Use != imported.Spare }

// stock is the imports on the nodes that have responded.
type stock struct {
	nodes []*corev1.Node
	// copies is by the name on the nodes, and in the order of nodes.
	copies map[string][]holding
	// absent are the other nodes of the cluster.
	absent []*corev1.Node
}

// takeStock asks all nodes that can take images. Findings name a node that does not respond.
func (s *Service) takeStock(ctx context.Context, view *fsm.View) (stock, error) {
	nodes, err := resource.List[*corev1.Node](s.Decoder, view, "nodes", "")
	if err != nil {
		return stock{}, err
	}
	var mu sync.Mutex
	lists := map[string][]imported.Held{}
	err = eachNode(ctx, nodes, func(node string) error {
		held, err := s.Held(ctx, node)
		if err == nil {
			mu.Lock()
			defer mu.Unlock()
			lists[node] = held
		}
		return err
	})
	if err != nil {
		s.Logger.Debug("some nodes have not listed their imports", "error", err)
	}
	st := stock{copies: map[string][]holding{}}
	for _, node := range nodes {
		list, responded := lists[node.Name]
		if responded {
			st.nodes = append(st.nodes, node)
		} else {
			st.absent = append(st.absent, node)
		}
		for _, held := range list {
			st.copies[held.Name] = append(st.copies[held.Name], holding{held, node})
		}
	}
	return st, nil
}

// lacks reports whether a build is known to be on no node.
func (st stock) lacks(build string) bool { return len(st.absent) == 0 && len(st.copies[build]) == 0 }

// idle returns the time since an item last ran on any node, or since its import if that was later.
func (st stock) idle(item imported.Item, now time.Time) time.Duration {
	idle := now.Sub(item.Imported)
	for _, h := range st.copies[item.Build().String()] {
		if h.Idle > 0 {
			idle = min(idle, h.Idle)
		}
	}
	return idle
}

// tellUses gives a node the uses of some of its imports. An agent of v0.11.0 refuses that.
func (s *Service) tellUses(ctx context.Context, node string, uses map[string]imported.Use) error {
	if len(uses) == 0 {
		return nil
	}
	return s.ask(ctx, http.MethodPost, url.URL{Host: node, Path: imported.PathUses}, uses, &struct{}{})
}

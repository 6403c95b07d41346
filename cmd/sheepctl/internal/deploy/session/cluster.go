package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/members"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

func (r *Connection) Nodes(ctx context.Context) ([]corev1.Node, error) {
	return machine.ListOf[corev1.Node](ctx, r.First(), objects.NodesPath)
}

func (r *Connection) ReadNode(ctx context.Context, name string) (*corev1.Node, error) {
	var node corev1.Node
	return &node, r.First().Get(ctx, objects.NodesPath+"/"+name, &node)
}

// PatchNode tries again if the Node has changed meanwhile.
func (r *Connection) PatchNode(ctx context.Context, name string, patch func(*corev1.Node) map[string]any) error {
	return r.Await(ctx, min(r.Timeout, 30*time.Second), 1, func() error {
		node, err := r.ReadNode(ctx, name)
		if err != nil {
			return err
		}
		return r.First().Patch(ctx, objects.NodesPath+"/"+name, patch(node))
	})
}

func (r *Connection) NodeList(ctx context.Context) (*corev1.NodeList, error) {
	var list corev1.NodeList
	return &list, r.First().Get(ctx, objects.NodesPath, &list)
}

// Pods lists those that have not finished.
func (r *Connection) Pods(ctx context.Context) ([]corev1.Pod, error) {
	pods, err := machine.ListOf[corev1.Pod](ctx, r.First(), objects.PodsPath)
	return slices.DeleteFunc(pods, func(p corev1.Pod) bool { return wire.PodFinished(&p) }), err
}

// Ping needs a response from the agent's process: a Node stays Ready for a while without one.
func (r *Connection) Ping(ctx context.Context, node string) error {
	return r.First().Get(ctx, objects.NodesPath+"/"+node+"/proxy/healthz", nil)
}

// CheckService is what all commands mean by healthy. It needs responses from the process itself.
func (r *Connection) CheckService(ctx context.Context, s *machine.Service) error {
	if s.Role == layout.Agent {
		node, err := r.ReadNode(ctx, s.Name())
		if err != nil {
			return errors.Join(notReady(s), err)
		}
		return r.checkAgent(ctx, s, node)
	}
	status, err := s.Status(ctx)
	if err != nil {
		return err
	}
	r.Cluster = status
	m, err := s.In(status)
	if err != nil {
		return err
	}
	// A linearizable read succeeds only once the server has applied all that is committed.
	return errors.Join(objects.HealthyVoters(m), s.Get(ctx, m.Address+"/api/v1/namespaces/default", nil))
}

// CheckAgents is CheckService for many agents. It finds their Nodes in one list, and pings them in parallel.
func (r *Connection) CheckAgents(ctx context.Context, agents []*machine.Service, nodes []corev1.Node) error {
	return machine.Each(agents, func(s *machine.Service) error {
		i := slices.IndexFunc(nodes, func(node corev1.Node) bool { return node.Name == s.Name() })
		if i < 0 {
			return fmt.Errorf("node %s is not Ready, because it has not registered", s.Name())
		}
		return r.checkAgent(ctx, s, &nodes[i])
	})
}

func (r *Connection) checkAgent(ctx context.Context, s *machine.Service, node *corev1.Node) error {
	if !objects.IsReady(*node) {
		return notReady(s)
	}
	if err := r.Ping(ctx, s.Name()); err != nil {
		return fmt.Errorf("the agent of node %s does not respond: %w", s.Name(), err)
	}
	return nil
}

func notReady(agent *machine.Service) error {
	return fmt.Errorf("node %s is not Ready; see `sheepctl describe node %[1]s`", agent.Name())
}

func (r *Connection) ServiceList(ctx context.Context) ([]corev1.Service, error) {
	return machine.ListOf[corev1.Service](ctx, r.First(), "/api/v1/services")
}

// ListSets returns the sets of all namespaces.
func (r *Connection) ListSets(ctx context.Context) ([]*members.Set, error) {
	return volumes.ListSets("", func(path string, list any) error { return r.First().Get(ctx, path, list) })
}

package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/members"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

func (r *run) nodes(ctx context.Context) ([]corev1.Node, error) {
	return listOf[corev1.Node](ctx, r.first(), nodesPath)
}

func (r *run) readNode(ctx context.Context, name string) (*corev1.Node, error) {
	var node corev1.Node
	return &node, r.first().get(ctx, nodesPath+"/"+name, &node)
}

// patchNode tries again if the Node has changed meanwhile.
func (r *run) patchNode(ctx context.Context, name string, patch func(*corev1.Node) map[string]any) error {
	return r.await(ctx, min(r.Timeout, 30*time.Second), 1, func() error {
		node, err := r.readNode(ctx, name)
		if err != nil {
			return err
		}
		return r.first().patch(ctx, nodesPath+"/"+name, patch(node))
	})
}

func (r *run) nodeList(ctx context.Context) (*corev1.NodeList, error) {
	var list corev1.NodeList
	return &list, r.first().get(ctx, nodesPath, &list)
}

// pods lists those that have not finished.
func (r *run) pods(ctx context.Context) ([]corev1.Pod, error) {
	pods, err := listOf[corev1.Pod](ctx, r.first(), podsPath)
	return slices.DeleteFunc(pods, func(p corev1.Pod) bool { return wire.PodFinished(&p) }), err
}

// ping needs a response from the agent's process: a Node stays Ready for a while without one.
func (r *run) ping(ctx context.Context, node string) error {
	return r.first().get(ctx, nodesPath+"/"+node+"/proxy/healthz", nil)
}

// checkService is what all commands mean by healthy. It needs responses from the process itself.
func (r *run) checkService(ctx context.Context, s *service) error {
	if s.role == layout.Agent {
		node, err := r.readNode(ctx, s.name())
		if err != nil || !isReady(*node) {
			return errors.Join(fmt.Errorf("node %s is not Ready; see `sheepctl describe node %[1]s`", s.name()), err)
		}
		if err := r.ping(ctx, s.name()); err != nil {
			return fmt.Errorf("the agent of node %s does not respond: %w", s.name(), err)
		}
		return nil
	}
	status, err := s.status(ctx)
	if err != nil {
		return err
	}
	r.cluster = status
	m, err := s.in(status)
	if err != nil {
		return err
	}
	// A linearizable read succeeds only once the server has applied all that is committed.
	return errors.Join(healthyVoters(m), s.get(ctx, m.Address+"/api/v1/namespaces/default", nil))
}

func (r *run) serviceList(ctx context.Context) ([]corev1.Service, error) {
	return listOf[corev1.Service](ctx, r.first(), "/api/v1/services")
}

// listSets returns the sets of all namespaces.
func (r *run) listSets(ctx context.Context) ([]*members.Set, error) {
	return volumes.ListSets("", func(path string, list any) error { return r.first().get(ctx, path, list) })
}

package deploy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

const (
	nodesPath      = "/api/v1/nodes"
	podsPath       = "/api/v1/pods"
	volumesPath    = "/api/v1/persistentvolumes"
	secretsPath    = "/api/v1/namespaces/kube-system/secrets"
	configMapsPath = "/api/v1/namespaces/kube-system/configmaps"
)

func podsIn(namespace string) string { return "/api/v1/namespaces/" + namespace + "/pods" }

func (s *service) get(ctx context.Context, path string, out any) error {
	return s.call(ctx, http.MethodGet, path, nil, out)
}

func listOf[T any](ctx context.Context, via *service, path string) ([]T, error) {
	var list struct{ Items []T }
	err := via.get(ctx, path, &list)
	return list.Items, err
}

func (s *service) post(ctx context.Context, path string, in any) error {
	return s.call(ctx, http.MethodPost, path, in, nil)
}

func (s *service) patch(ctx context.Context, path string, mergePatch any) error {
	return s.call(ctx, http.MethodPatch, path, mergePatch, nil)
}

func (s *service) annotate(ctx context.Context, path, key string, value any) error {
	return s.patch(ctx, path, map[string]any{"metadata": map[string]any{"annotations": map[string]any{key: value}}})
}

func (s *service) remove(ctx context.Context, path string) error {
	return unlessAbsent(s.call(ctx, http.MethodDelete, path, nil, nil))
}

// put creates an object, or updates it if it has a resourceVersion. It fails if another write has come first.
func (s *service) put(ctx context.Context, collection string, o metav1.Object) error {
	if o.GetResourceVersion() == "" {
		return s.post(ctx, collection, o)
	}
	return s.call(ctx, http.MethodPut, collection+"/"+o.GetName(), o, nil)
}

// overwrite stores an object, whether it exists or not.
func (s *service) overwrite(ctx context.Context, collection string, o metav1.Object) error {
	if err := s.call(ctx, http.MethodPut, collection+"/"+o.GetName(), o, nil); !apierrors.IsNotFound(err) {
		return err
	}
	return s.post(ctx, collection, o)
}

// sheepctl is a command line for the server's machine, for work that is more than a request.
func (s *service) sheepctl(args ...string) []string {
	kubeconfig := s.host.login.Load().kubeconfig
	return append([]string{s.host.bin + "/sheepctl", "--kubeconfig", kubeconfig, "--context", s.name()}, args...)
}

// status fails if there is no leader.
func (s *service) status(ctx context.Context) (status wire.ClusterStatus, err error) {
	if err = s.get(ctx, wire.PathStatus, &status); err == nil && status.Leader == "" {
		err = errors.New(status.Message)
	}
	return status, err
}

// in finds a server among the members.
func (s *service) in(status wire.ClusterStatus) (wire.Member, error) {
	i := slices.IndexFunc(status.Members, func(m wire.Member) bool { return m.ID == s.joined.ID })
	if i < 0 {
		return wire.Member{}, fmt.Errorf("server %s on %s is not a member: it was removed, or the cluster was restored without it. "+
			"Leave it out, or let it join anew with `sheepctl cluster replace %[2]s %[2]s`, which sets its data aside", s.name(), s.host.label)
	}
	return status.Members[i], nil
}

func healthyVoters(members ...wire.Member) error {
	for _, m := range members {
		if !m.Healthy {
			return fmt.Errorf("server %s is not healthy: %s", m.Name, m.Detail)
		}
		if m.Role == wire.RoleNonvoter {
			return fmt.Errorf("server %s is not a voter yet", m.Name)
		}
	}
	return nil
}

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

func isReady(node corev1.Node) bool {
	return wire.HealthOf(&node) != wire.NodeDown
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

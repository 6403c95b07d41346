package deploy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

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

package machine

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

func (s *Service) Get(ctx context.Context, path string, out any) error {
	return s.Call(ctx, http.MethodGet, path, nil, out)
}

func ListOf[T any](ctx context.Context, via *Service, path string) ([]T, error) {
	var list struct{ Items []T }
	err := via.Get(ctx, path, &list)
	return list.Items, err
}

func (s *Service) Post(ctx context.Context, path string, in any) error {
	return s.Call(ctx, http.MethodPost, path, in, nil)
}

func (s *Service) Patch(ctx context.Context, path string, mergePatch any) error {
	return s.Call(ctx, http.MethodPatch, path, mergePatch, nil)
}

func (s *Service) Annotate(ctx context.Context, path, key string, value any) error {
	return s.Patch(ctx, path, map[string]any{"metadata": map[string]any{"annotations": map[string]any{key: value}}})
}

func (s *Service) Remove(ctx context.Context, path string) error {
	return UnlessAbsent(s.Call(ctx, http.MethodDelete, path, nil, nil))
}

// Put creates an object, or updates it if it has a resourceVersion. It fails if another write has come first.
func (s *Service) Put(ctx context.Context, collection string, o metav1.Object) error {
	if o.GetResourceVersion() == "" {
		return s.Post(ctx, collection, o)
	}
	return s.Call(ctx, http.MethodPut, collection+"/"+o.GetName(), o, nil)
}

// Overwrite stores an object, whether it exists or not.
func (s *Service) Overwrite(ctx context.Context, collection string, o metav1.Object) error {
	if err := s.Call(ctx, http.MethodPut, collection+"/"+o.GetName(), o, nil); !apierrors.IsNotFound(err) {
		return err
	}
	return s.Post(ctx, collection, o)
}

// Sheepctl is a command line for the server's machine, for work that is more than a request.
func (s *Service) Sheepctl(args ...string) []string {
	kubeconfig := s.Host.login.Load().kubeconfig
	return append([]string{s.Host.Bin + "/sheepctl", "--kubeconfig", kubeconfig, "--context", s.Name()}, args...)
}

// Status fails if there is no leader.
func (s *Service) Status(ctx context.Context) (status wire.ClusterStatus, err error) {
	if err = s.Get(ctx, wire.PathStatus, &status); err == nil && status.Leader == "" {
		err = errors.New(status.Message)
	}
	return status, err
}

// In finds a server among the members.
func (s *Service) In(status wire.ClusterStatus) (wire.Member, error) {
	i := slices.IndexFunc(status.Members, func(m wire.Member) bool { return m.ID == s.Joined.ID })
	if i < 0 {
		return wire.Member{}, fmt.Errorf("server %s on %s is not a member: it was removed, or the cluster was restored without it. "+
			"Leave it out, or let it join anew with `sheepctl cluster replace %[2]s %[2]s`, which sets its data aside", s.Name(), s.Host.Label)
	}
	return status.Members[i], nil
}

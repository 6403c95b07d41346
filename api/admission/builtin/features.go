package builtin

import (
	"errors"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/resource"
)

// checkFeatures refuses a pod that its node cannot run.
func (s *Steps) checkFeatures(r *Request) error {
	switch why, err := resource.CheckFeatures(s.Decoder, r.View, r.Object, r.Old); {
	case err != nil:
		return apierrors.NewInternalError(err)
	case why != "":
		return forbidden(r.Kind, r.Object, errors.New(why))
	}
	return nil
}

// checkRecentFields refuses a new use of a field while a server would not honor it. That server may lead at any time.
func (s *Steps) checkRecentFields(r *Request) error {
	isClientWrite := !r.Controller && r.Subresource != "status" && (r.Operation == Create || r.Operation == Update)
	if !isClientWrite || s.EarlierServer == nil {
		return nil
	}
	kind := resource.ForObject(r.Object) // that of the URL is another one for a scale or a binding
	if kind == nil || kind.RecentFields == nil {
		return nil
	}
	added := kind.RecentFields(r.Object)
	if len(added) > 0 && r.Old != nil {
		had := kind.RecentFields(r.Old)
		added = slices.DeleteFunc(added, func(path string) bool { return slices.Contains(had, path) })
	}
	if len(added) == 0 {
		return nil
	}
	if server := s.EarlierServer(); server != "" {
		return forbidden(r.Kind, r.Object, fmt.Errorf("%s: server %s runs an earlier release, which would not honor this field; "+
			"finish the upgrade with `sheepctl cluster upgrade`, and try again", added[0], server))
	}
	return nil
}

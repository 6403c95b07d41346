package builtin

import (
	"errors"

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

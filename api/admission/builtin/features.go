package builtin

import (
	"errors"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// checkFeatures refuses a pod with a field that its node, or an older server, would ignore.
func (s *Steps) checkFeatures(r *Request) error {
	if r.Controller && r.View.Level() < fsm.LevelVolumes {
		return nil // an early release stored the template, and it keeps making pods
	}
	switch why, err := resource.CheckFeatures(s.Decoder, r.View, r.Object, r.Old); {
	case err != nil:
		return apierrors.NewInternalError(err)
	case why != "":
		return forbidden(r.Kind, r.Object, errors.New(why))
	}
	return nil
}

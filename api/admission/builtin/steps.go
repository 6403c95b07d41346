// Package builtin has the admission steps that decide from what the server has in memory, and so never
// wait. Controllers run them within a pass. admission.Chain puts webhooks and policies between them.
//
// It must not import the webhook and policy plugins of k8s.io/apiserver. They bring all of
// client-go, which doubles the time to link a controller's tests.
package builtin

import (
	"cmp"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Steps are safe for concurrent use. Their errors are API statuses.
type Steps struct {
	Decoder *resource.Decoder
	// EvictionGrace is what the default tolerations of new pods state. With 0 they get none.
	EvictionGrace time.Duration
	// NodeUsage returns a node's last measurement from memory, or nil. Without the function, no disk limits a claim.
	NodeUsage func(node string) *wire.NodeUsage
	// EarlierServer returns the name of a server that is known to run an earlier release, or "". It may be nil.
	// On a new leader it waits for a moment, so no controller's request calls it.
	EarlierServer func() string

	routes routeCache
}

// Admit runs Complete, Finish and Validate, for a request that no webhook or policy sees.
func (s *Steps) Admit(r *Request) error {
	if err := s.Complete(r); err != nil {
		return err
	}
	if err := s.Finish(r); err != nil {
		return err
	}
	return s.Validate(r)
}

// Finish runs the mutating steps that webhooks and policies must not undo.
func (*Steps) Finish(r *Request) error {
	markHandWritten(r)
	return completePodResources(r)
}

// Validate runs the validating steps on an object whose schema is valid.
func (s *Steps) Validate(r *Request) error {
	if err := s.checkPodSecurity(r); err != nil {
		return err
	}
	if err := s.checkResize(r); err != nil {
		return err
	}
	if err := checkImages(r); err != nil {
		return err
	}
	if err := s.checkFeatures(r); err != nil {
		return err
	}
	if err := s.checkRecentFields(r); err != nil {
		return err
	}
	if err := s.checkDefaultPriority(r); err != nil {
		return err
	}
	if err := s.warnOfRoutes(r); err != nil {
		return err
	}
	s.warnOfDeletedData(r)
	return s.checkStorage(r)
}

func forbidden(kind *resource.Kind, obj runtime.Object, why error) error {
	m := obj.(metav1.Object)
	status := apierrors.NewForbidden(kind.GVR().GroupResource(), cmp.Or(m.GetName(), m.GetGenerateName()), why)
	return wire.WithCause(status, wire.CauseOf(why))
}

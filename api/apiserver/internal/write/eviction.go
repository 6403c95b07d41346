package write

import (
	"fmt"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// refuseEviction returns a 429 without Retry-After. With that header client-go would retry in
// silence, and `kubectl drain` would not show the cause.
func refuseEviction(message string) *apierrors.StatusError {
	return apierrors.NewTooManyRequests(message, 0)
}

// evictionAction deletes a pod if its disruption budgets allow that. In a drain it may first have
// the pod replaced: see drain.go.
type evictionAction struct{}

func (evictionAction) decide(w *write, v *fsm.View) (*plan, error) {
	eviction := &policyv1.Eviction{}
	warnings, err := codec.DecodeBody(w.header("Content-Type"), w.req.Body, eviction, codec.EvictionGVK, w.options.Validation)
	if err != nil {
		return nil, err
	}
	w.warn(warnings...)
	if err := w.fillNames(eviction); err != nil {
		return nil, err
	}
	dryRunInBody := eviction.DeleteOptions != nil && request.IsDryRun(eviction.DeleteOptions.DryRun)
	w.options.DryRun = w.options.DryRun || dryRunInBody
	if err := w.admit(v, nil, eviction); err != nil {
		return nil, err
	}
	opts := eviction.DeleteOptions
	if opts == nil {
		opts = &metav1.DeleteOptions{}
	}
	if err := request.CheckDeleteOptions(opts); err != nil {
		return nil, err
	}
	now := metav1.NewTime(w.h.now().UTC().Truncate(time.Second))
	p, err := w.remove(v, opts, func(obj runtime.Object) {
		resource.MarkDisrupted(obj.(*corev1.Pod), "EvictionByEvictionAPI", "Eviction API: evicting", now)
	})
	if err != nil || len(p.ops) == 0 {
		return p, err
	}
	obj, err := w.h.cfg.Decoder.Decode(p.live)
	if err != nil {
		return nil, apierrors.NewInternalError(err)
	}
	pod := obj.(*corev1.Pod)
	if err := w.checkReplicas(v, pod); err != nil {
		return nil, err
	}
	switch wait, err := w.awaitsReplacement(v, pod, now); {
	case err != nil:
		return nil, apierrors.NewInternalError(err)
	case wait && w.options.DryRun:
		return p, nil // it would succeed after the move
	case wait:
		// A full state takes no mark and no new pod, but it must not stop a drain.
		if move, err := w.beginMove(v, p.live, pod, now); err != nil || w.checkStorageQuota(v, move) == nil {
			return move, err
		}
	}
	if err := w.spendBudgets(p, pod, now); err != nil {
		return p, err
	}
	return p, w.warnOfWait(v, pod)
}

// spendBudgets adds to the plan of an eviction the new counts of the pod's budgets. They
// are written only if the budgets have not changed since: so two evictions at once never
// both take the last disruption that is allowed.
func (w *write) spendBudgets(p *plan, pod *corev1.Pod, now metav1.Time) error {
	if !wire.PodActive(pod) || pod.Status.Phase == corev1.PodPending {
		return nil // nobody relies on it
	}
	newest := w.h.cfg.Index.Current()
	budgets, err := newest.BudgetsOf(w.h.cfg.Decoder, pod)
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	if len(budgets) == 0 {
		return w.keepMajority(p, newest, pod, now.Time)
	}
	if n := len(budgets); n > resource.MaxBudgets {
		return apierrors.NewForbidden(w.info.GroupResource(), pod.Name, fmt.Errorf("%d PodDisruptionBudgets select this pod, limit is %d", n, resource.MaxBudgets))
	}
	for _, b := range budgets {
		before, err := newest.CountBudget(w.h.cfg.Decoder, b, nil, now)
		if err != nil {
			return apierrors.NewInternalError(err)
		}
		if !resource.Evictable(resource.Healthy(pod) && !newest.IsUnreachable(pod.Spec.NodeName), before) {
			return overBudget(before)
		}
		after, err := newest.CountBudget(w.h.cfg.Decoder, b, map[types.UID]bool{pod.UID: true}, now)
		if err != nil {
			return apierrors.NewInternalError(err)
		}
		op, err := resource.UpdateOp(resource.SpendBudget(b, after, pod, now))
		if err != nil {
			return apierrors.NewInternalError(err)
		}
		p.pre = append(p.pre, unchanged(newest.View().Get(op.Key)))
		p.ops = append(p.ops, op)
	}
	return nil
}

func overBudget(b *policyv1.PodDisruptionBudget) error {
	err := refuseEviction("Cannot evict pod as it would violate the pod's disruption budget.")
	err.ErrStatus.Details.Causes = append(err.ErrStatus.Details.Causes, metav1.StatusCause{
		Type: policyv1.DisruptionBudgetCause,
		Message: fmt.Sprintf("The disruption budget %s needs %d healthy pods and has %d currently",
			b.Name, b.Status.DesiredHealthy, b.Status.CurrentHealthy),
	})
	return err
}

func (evictionAction) result(_ *write, o outcome) (int, runtime.Object, error) {
	if !o.gone && !o.objects[0].Deleting {
		return 0, nil, errAwaitingReplacement()
	}
	return http.StatusCreated, success(), nil
}

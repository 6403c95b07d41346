// Package tokensecret completes the service account token Secrets that the API could not complete when
// they were written: their ServiceAccount, or the namespace's CA certificate, came later.
//
// Kubernetes deletes a Secret whose account is missing. Here it waits, so the order of a manifest does not
// matter. A filled Secret is owned by its account, and the garbage collector deletes it with that.
package tokensecret

import (
	"bytes"
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// Filler adds what a token Secret lacks.
type Filler func(secret *corev1.Secret, account *corev1.ServiceAccount, rootCA string) error

// Controller returns the controller of token Secrets. If fill is nil, it does nothing. rootCA may be nil.
func Controller(c *config.Config, fill Filler, rootCA func() string) plan.Controller {
	return plan.Controller{
		Name:    "tokens",
		Period:  c.NamespacePeriod,
		Kinds:   []string{res.Secrets, res.ServiceAccounts},
		Kicks:   kicks,
		Affects: affects,
		Sweeps:  []string{res.Secrets},
		Gather: func(_ context.Context, w *plan.World) {
			if rootCA != nil {
				w.Gathered = rootCA()
			}
		},
		Plan: fill.plan,
	}
}

// mayBeToken spares the decoding of other Secrets, which may be large.
func mayBeToken(stored *fsm.Object) bool {
	return stored != nil && bytes.Contains(stored.Data, []byte(corev1.SecretTypeServiceAccountToken))
}

// kicks selects new accounts, and changes of token Secrets.
func kicks(e fsm.Event) bool {
	if e.Object.Key.Resource == res.ServiceAccounts {
		return e.Prev == nil
	}
	return !e.Deleted && mayBeToken(e.Object)
}

func affects(i *plan.Impact) {
	if !kicks(i.Event) {
		return
	}
	if i.Key.Resource == res.Secrets {
		i.Add(i.Key)
		return
	}
	for stored := range i.View.List(res.Secrets, i.Key.Namespace) {
		if mayBeToken(stored) {
			i.Add(stored.Key)
		}
	}
}

func (fill Filler) plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	for key := range w.Keys(p, res.Secrets) {
		stored := w.View.Get(key)
		if fill == nil || !mayBeToken(stored) || stored.Deleting {
			continue
		}
		secret, ok := plan.Decode[*corev1.Secret](w, stored)
		if !ok || secret.Type != corev1.SecretTypeServiceAccountToken {
			continue
		}
		account := plan.Lookup[*corev1.ServiceAccount](w, res.ServiceAccounts, key.Namespace, secret.Annotations[corev1.ServiceAccountNameKey])
		if account == nil {
			continue
		}
		filled := secret.DeepCopy()
		if err := fill(filled, account, plan.GatheredAs[string](w)); err != nil {
			p.AddProblem(plan.ObjectError(secret, err))
			continue
		}
		p.Add((&plan.Change{}).IfExists(account).UpdateIfChanged(secret, filled))
	}
	return p, w.Err
}

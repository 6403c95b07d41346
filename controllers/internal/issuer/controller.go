// Package issuer keeps certificates in the TLS Secrets of the Ingresses and Gateways that ask for
// them, from an ACME CA or from a private one.
//
// Each certificate has a record in kube-system, where no tenant can write. The planner moves it
// through these phases. It starts a task (package task) only from a committed record, and commits
// the task's result before the next one:
//
//	idle     the names resolve to the cluster    -> probe, with test challenges
//	probe    the proxy serves those              -> place, with the key and the leader's mark
//	place    newOrder                            -> advance, with the order's URL
//	advance  read the challenges                 -> advance, with the challenges
//	advance  validate, finalize and download     -> store, with the chain
//	store    write the Secret                    -> idle
//
// Only newOrder cannot be repeated. A leader that finds another's mark, or has lost the response,
// looks for the order at the CA before it places one.
//
// The ACME library is acmez. It has a call for each step, and renewal information, which
// golang.org/x/crypto/acme lacks; and the package that is used imports only the standard library.
//
// Each pass visits all Ingresses, Gateways and records. Only those that have changed are parsed.
package issuer

import (
	"context"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// system is the namespace of the settings, accounts and records.
const system = metav1.NamespaceSystem

// Controller returns the controller. clusterCAs returns the cluster's own CA certificates, in PEM.
// replacedCA identifies their last complete replacement, and may be nil.
func Controller(c *config.Config, clusterCAs func() string, replacedCA func(*fsm.View) string) plan.Controller {
	return newController(c, &term{clusterCAs: clusterCAs, replacedCA: replacedCA}, task.Runner{}.Run)
}

func newController(c *config.Config, t *term, run func(context.Context, task.Task) task.Result) plan.Controller {
	pool := task.NewPool(run)
	return plan.Controller{
		Name:   "issuer",
		Period: c.NamespacePeriod,
		Kinds:  []string{res.Ingresses, res.IngressClasses, res.Gateways, res.GatewayClasses, res.Secrets, res.ConfigMaps},
		Kicks: func(e fsm.Event) bool {
			return e.Object.Key.Resource != res.ConfigMaps || e.Object.Key.Namespace == system
		},
		Background: pool.Run,
		Plan: func(w *plan.World) (*plan.Plan, error) {
			if t.mark == "" {
				t.mark = strconv.FormatUint(w.Rand.Uint64(), 36)
			}
			p := t.plan(w, pool.States())
			if w.Err != nil {
				return nil, w.Err
			}
			pool.Forget(func(subject string) bool {
				// A record keeps its result through any wait: it may be the only trace of an order.
				return !p.subjects[subject] && (!strings.HasPrefix(subject, recordPrefix) || w.View.Get(systemSecret(subject)) == nil)
			})
			for _, r := range p.starts {
				pool.Start(r)
			}
			return p.Plan, nil
		},
	}
}

// term is the controller's state. Nothing in it is needed for safety.
type term struct {
	clusterCAs func() string
	replacedCA func(*fsm.View) string
	// mark tells this leader's records in the phase place from those of earlier ones.
	mark    string
	records parseCache[record]
	secrets parseCache[tlsSecret]
}

// parseCache keeps what was parsed from stored objects, for as long as each pass asks for it.
type parseCache[T any] struct{ previous, current map[*fsm.Object]T }

func (c *parseCache[T]) nextPass() { c.previous, c.current = c.current, map[*fsm.Object]T{} }

func (c *parseCache[T]) get(stored *fsm.Object, parse func() T) T {
	v, ok := c.previous[stored]
	if !ok {
		v = parse()
	}
	c.current[stored] = v
	return v
}

func systemSecret(name string) fsm.Key {
	return fsm.Key{Resource: res.Secrets, Namespace: system, Name: name}
}

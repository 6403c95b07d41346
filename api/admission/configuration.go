package admission

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	registration "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	kube "k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/webhook"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	validatingPolicies = "validatingadmissionpolicies." + registration.GroupName
	mutatingPolicies   = "mutatingadmissionpolicies." + registration.GroupName
)

// resources are those whose objects configure the chain, policies before bindings.
func resources() []string {
	const group = "." + registration.GroupName
	return []string{"mutatingwebhookconfigurations" + group, "validatingwebhookconfigurations" + group,
		mutatingPolicies, validatingPolicies, "mutatingadmissionpolicybindings" + group, "validatingadmissionpolicybindings" + group}
}

// Extensions are the webhooks and policies of one state. The pointer changes only when they do.
// They are safe for concurrent use, and compiled when a request first matches.
type Extensions struct {
	stored               []*fsm.Object
	err                  error // one of them cannot be read: nothing may pass
	mutating, validating phase
}

// phase is what runs before, or after, the validation of the schema.
type phase struct {
	policies []*policy
	webhooks webhooks
}

// cached is the newest Extensions, until one of the channels is closed.
type cached struct {
	extensions *Extensions
	changed    []<-chan struct{}
}

func (c *cached) valid() bool {
	if c == nil {
		return false
	}
	for _, changed := range c.changed {
		select {
		case <-changed:
			return false
		default:
		}
	}
	return len(c.changed) > 0
}

// Extensions returns those of the store's newest state, or nil if there are none. So a
// configuration applies to every request that follows its commit, also on a new leader.
func (c *Chain) Extensions() *Extensions {
	if c.cfg.Store == nil {
		return nil
	}
	if last := c.cache.Load(); last.valid() {
		return last.extensions
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	next := &cached{}
	if cursor, err := c.cfg.Store.Cursor(c.cfg.Store.View().Revision()); err == nil { // else the next call reads again
		for _, name := range resources() {
			next.changed = append(next.changed, cursor.Ready(name))
		}
	}
	var stored []*fsm.Object
	view := c.cfg.Store.View()
	for _, name := range resources() {
		stored = slices.AppendSeq(stored, view.List(name, ""))
	}
	previous := &Extensions{}
	if last := c.cache.Load(); last != nil && last.extensions != nil {
		previous = last.extensions
	}
	switch {
	case len(stored) == 0:
	case slices.Equal(stored, previous.stored):
		next.extensions = previous
	default:
		next.extensions = readExtensions(stored, previous)
	}
	c.cache.Store(next)
	return next.extensions
}

// readExtensions keeps the compiled policies that have not changed.
func readExtensions(stored []*fsm.Object, previous *Extensions) *Extensions {
	e := &Extensions{stored: stored}
	e.mutating.webhooks.mutating = true
	programs := map[*fsm.Object]*program{}
	for _, p := range slices.Concat(previous.mutating.policies, previous.validating.policies) {
		programs[p.stored] = p.program
	}
	for _, o := range stored {
		obj, err := resource.Decode(o)
		e.err = errors.Join(e.err, err)
		switch obj := obj.(type) {
		case *registration.MutatingWebhookConfiguration:
			e.mutating.webhooks.add(obj, mutatingAccessors(obj))
		case *registration.ValidatingWebhookConfiguration:
			e.validating.webhooks.add(obj, validatingAccessors(obj))
		case *registration.MutatingAdmissionPolicy:
			e.mutating.addPolicy(o, obj, obj.Spec.MatchConstraints, programs[o])
		case *registration.ValidatingAdmissionPolicy:
			e.validating.addPolicy(o, obj, obj.Spec.MatchConstraints, programs[o])
		case *registration.MutatingAdmissionPolicyBinding:
			e.mutating.bind(obj.Spec.PolicyName, obj)
		case *registration.ValidatingAdmissionPolicyBinding:
			e.validating.bind(obj.Spec.PolicyName, obj)
		}
	}
	return e
}

func mutatingAccessors(c *registration.MutatingWebhookConfiguration) (all []webhook.WebhookAccessor) {
	for i := range c.Webhooks {
		all = append(all, webhook.NewMutatingWebhookAccessor(fmt.Sprint(c.Name, "/", i), c.Name, &c.Webhooks[i]))
	}
	return all
}

func validatingAccessors(c *registration.ValidatingWebhookConfiguration) (all []webhook.WebhookAccessor) {
	for i := range c.Webhooks {
		all = append(all, webhook.NewValidatingWebhookAccessor(fmt.Sprint(c.Name, "/", i), c.Name, &c.Webhooks[i]))
	}
	return all
}

// Cover reports whether the rules of a webhook or policy name a request's operation and resource.
// If not, its admission is quick. It does not look at the objects. e may be nil.
func (e *Extensions) Cover(r *Request) bool {
	return e != nil && (e.err != nil || !e.mutating.covering(r).empty() || !e.validating.covering(r).empty())
}

// selection is the part of a phase that may apply to a request.
type selection struct {
	policies []*policy
	webhooks *webhooks
}

func (s selection) empty() bool { return len(s.policies) == 0 && s.webhooks == nil }

func (p *phase) covering(r *Request) (s selection) {
	// No extension can prevent its own removal, or a node's heartbeat.
	own := r.Kind.GVK.Group == registration.GroupName
	isPolicy := own && strings.Contains(r.Kind.GVK.Kind, "Policy")
	isHeartbeat := r.Kind.GVK.Kind == "Lease" && r.Namespace == corev1.NamespaceNodeLease
	if isPolicy || isHeartbeat {
		return s
	}
	var forms []kube.Attributes
	for _, k := range versionsOf(r.Kind) {
		forms = append(forms, kube.NewAttributesRecord(nil, nil, k.GVK, r.Namespace, r.Name, k.GVR(), r.Subresource, r.Operation, nil, false, nil))
	}
	matches := func(rule registration.RuleWithOperations) bool {
		return slices.ContainsFunc(forms, func(a kube.Attributes) bool { return (&rules.Matcher{Rule: rule, Attr: a}).Matches() })
	}
	for _, policy := range p.policies {
		if len(policy.bindings) > 0 && slices.ContainsFunc(policy.rules, matches) {
			s.policies = append(s.policies, policy)
		}
	}
	if !own && slices.ContainsFunc(p.webhooks.rules, matches) {
		s.webhooks = &p.webhooks
	}
	return s
}

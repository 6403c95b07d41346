package findings

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// This file writes the remedies, after all links are decided.

const askAdministrator = "have the cluster's administrator run `sheepctl doctor`"

// advise gives a finding the remedy of its chain's end. The report's workloads show that remedy too.
func (c *chain) advise(d *draft) {
	if d.advised || d.Namespace == "" || d.Check == vipCheck {
		return
	}
	d.advised = true // a cause is advised before its symptoms
	switch l := c.links[d]; {
	case l.cause == nil:
		if d.workload != nil { // a list of workloads has no space for more commands
			d.workload.Cause.Remedy = d.Remedy + l.alternative + d.undo
		}
		d.Remedy = c.ownAdvice(d, l)
		return
	case l.app != nil && l.app.explained:
		d.Remedy = c.adviceForDependent(d, l.cause)
	default:
		d.Remedy = c.adviceOf(l.cause, d.Namespace)
		if c.end(d).Key != operationKey {
			d.Remedy += l.alternative
		} else if c.Operation.does(injectsFault) {
			d.Remedy += c.howToSurvive(d)
		}
	}
	if d.workload != nil {
		d.workload.Cause.Remedy = d.Remedy
	}
}

// adviceOf returns the remedy that a cause has for its symptoms in a namespace.
func (c *chain) adviceOf(cause *draft, namespace string) string {
	c.advise(cause)
	if cause.Namespace == namespace {
		return cause.Remedy
	}
	end := c.end(cause)
	if end.Check == operationCheck {
		return end.Remedy
	}
	return cmp.Or(end.advice, askAdministrator)
}

// adviceForDependent names neither the node nor the workload to another namespace, whose users may not see them.
func (c *chain) adviceForDependent(d, cause *draft) string {
	if cause.Namespace != d.Namespace {
		return "something that this needs has failed outside its namespace, so " + askAdministrator
	}
	return fmt.Sprintf("this needs %s, so %s", cause.Subject, c.adviceOf(cause, d.Namespace))
}

// ownAdvice is for a finding without a proven cause.
func (c *chain) ownAdvice(d *draft, l link) string {
	switch look := c.howToLookInto(l.app); {
	case look == "":
		return d.Remedy + l.alternative + d.undo
	case l.app.site == nil:
		return d.Remedy + d.undo + ". The cause is unknown, so also " + look
	case d.undo != "":
		return "the cause is unknown, and the latest release is a suspect" + d.undo + ". Otherwise " + look
	default:
		return "the cause is unknown, so " + look + ". If that shows nothing: " + d.Remedy
	}
}

// howToLookInto returns commands, or "" if no pod of the application runs. app may be nil.
func (c *chain) howToLookInto(app *application) string {
	if app == nil || len(app.pods) == 0 {
		return ""
	}
	pod := app.pods[max(slices.IndexFunc(app.pods, c.serves), 0)]
	if pod.Status.Phase != corev1.PodRunning {
		return ""
	}
	look := fmt.Sprintf("read `sheepctl logs %s -n %s`", pod.Name, pod.Namespace)
	var traces []string
	for _, s := range c.servicesToTrace(app) {
		const trace = "`sheepctl network trace %s %s.%s:%d -n %s`"
		traces = append(traces, fmt.Sprintf(trace, pod.Name, s.Name, s.Namespace, s.Spec.Ports[0].Port, pod.Namespace))
	}
	if len(traces) > 0 {
		look += ", and run " + strings.Join(traces, " and ")
	}
	return look
}

// servicesToTrace returns the first Services that an application needs, and that of its site. A name from a ConfigMap
// or a Secret is left out, unless the names of the namespace's pods show it to the reader anyway.
func (c *chain) servicesToTrace(app *application) (list []*corev1.Service) {
	const mostNeeds = 2
	add := func(s *corev1.Service) {
		if s != nil && len(s.Spec.Ports) > 0 && !slices.Contains(list, s) {
			list = append(list, s)
		}
	}
	for _, at := range app.needs {
		s := c.service(at.Namespace, at.Name)
		if s == nil || len(list) == mostNeeds {
			continue
		}
		namesIt := func(w *Workload) bool { return slices.Contains(c.workloads.Needs(w), at) }
		showsIt := func(p *corev1.Pod) bool {
			return p.Namespace == app.finding.Namespace && strings.HasPrefix(p.Name, at.Name)
		}
		if slices.ContainsFunc(app.workloads, namesIt) || slices.ContainsFunc(c.podsOf(s), showsIt) {
			add(s)
		}
	}
	if app.site != nil && len(app.site.Services) > 0 {
		add(c.service(app.site.Namespace, app.site.Services[0]))
	}
	return list
}

// howToSurvive returns the sentence that a drill teaches about a workload that it has taken down, or "".
func (c *chain) howToSurvive(d *draft) string {
	const intro = ". To survive the loss of that machine, "
	if d.Check != workloadCheck {
		return ""
	}
	w := &Workload{Resource: d.Resource, Namespace: d.Namespace, Name: d.Name}
	for _, p := range c.podsOfWorkload(w) {
		for _, claim := range claimsOf(p) {
			bound := c.volumeOf(claim)
			if !c.serves(p) && outlives(claim, p) && bound != nil && resource.IsLocalData(bound) && !c.isSpreadMember(claim) {
				return intro + "keep its data on two nodes with `sheepctl volume replicate " + claim.String() + "`"
			}
		}
	}
	if d.Rank != rankDown {
		return ""
	}
	return intro + "it needs a ready pod on another node, or the time to start one"
}

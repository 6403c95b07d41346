package findings

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/findings/internal/workload"
	"github.com/shepherd-project/shepherd/api/wire"
)

// allSites adds nothing for a cluster without sites.
func (v *verdict) allSites() {
	if v.lacks([]string{"ingresses"}, certificateCheck) {
		return
	}
	v.listSites()
	v.routes = v.buildRoutes()
	before := len(v.found)
	if problem := v.routes.Settings.Problem; problem != nil {
		v.check("ingress", "ingressclass/"+wire.IngressClass).add(Warning, problem.Message, "correct it: sheepctl edit ingressclass "+wire.IngressClass)
	}
	for _, s := range v.sites {
		if len(s.Addresses) == 0 && s.Kind != "HTTPRoute" {
			v.unserved(s)
		}
	}
	if len(v.Ingresses) > 0 && len(v.found) == before {
		v.check("ingress", "cluster").ok(fmt.Sprintf("%d Ingress(es) have an address", len(v.Ingresses)))
	}
	v.annotations()
	if len(v.sites) == 0 || v.lacks([]string{"services", "endpointslices"}, "site") {
		return
	}
	before = len(v.found)
	responding := 0
	for _, s := range v.sites {
		if len(s.Addresses) > 0 && v.backends(s) && v.probed(s) {
			responding++
		}
	}
	if len(v.found) == before && responding > 0 {
		v.check("site", "cluster").ok(fmt.Sprintf("%d of %d site(s) have responded to a request, and all have ready endpoints", responding, len(v.sites)))
	}
}

// unserved makes one finding for all the sites of an object.
func (v *verdict) unserved(s *site) {
	c := v.checkObject("ingress", s.Resource, s.Namespace, s.Name)
	if v.byKey["ingress:"+c.of.Subject] != nil {
		return
	}
	remedy := fmt.Sprintf("its events say why: `sheepctl describe %s %s -n %s`", strings.ToLower(s.Kind), s.Name, s.Namespace)
	foreign := s.Kind == "Gateway" || slices.ContainsFunc(v.IngressClasses, func(c *networkingv1.IngressClass) bool { return c.Spec.Controller != wire.IngressController })
	if !s.ours && foreign { // another controller need not publish addresses
		c.add(Warning, "no proxy has given it an address", "check its class, and the controller of that class").Effect = s.label() + " may be unreachable"
		return
	}
	if !s.ours {
		remedy = "set its ingressClassName to " + wire.IngressClass
	}
	f := c.add(Failed, "no proxy serves it", remedy)
	f.Rank, f.Effect, f.Planned = rankSite, "the site "+s.label()+" is down", v.age(s.object) < pendingGrace
	if s.ours && len(v.downNodes) == len(v.nodes) {
		f.CausedBy = v.firstDownNode()
	}
}

// fail records that a site does not work. Whatever the reason, the key is the same.
func (v *verdict) fail(s *site, status Status, message, remedy string) *Finding {
	c := v.checkObject("site", s.Resource, s.Namespace, s.Name)
	object := c.of.Subject
	c.of.Subject = "host/" + cmp.Or(s.Host, "*")
	f := c.variant(object).add(status, message, remedy)
	if f.Effect = "the site " + s.label() + " may be unreachable"; status == Failed {
		f.Rank, f.Effect = rankSite, "the site "+s.label()+" is down"
	}
	s.found = append(s.found, f)
	return f
}

// backends reports whether each Service of a site has a ready endpoint.
func (v *verdict) backends(s *site) bool {
	if s.backendsOptional {
		return true
	}
	broken := slices.DeleteFunc(slices.Clone(s.Services), func(service string) bool {
		object := v.service(s.Namespace, service)
		return object != nil && (object.Spec.Type == corev1.ServiceTypeExternalName || len(v.readyEndpoints(s.Namespace, service)) > 0)
	})
	if len(broken) == 0 {
		if len(s.Services) > 0 {
			s.evidence = "it has an address and ready endpoints"
		}
		return true
	}
	o := v.outageOf(s.Namespace, broken[0])
	f := v.fail(s, Failed, join("the Service "+broken[0]+" has no ready endpoint", o.reason), o.remedy)
	f.CausedBy, f.Planned = o.cause, o.planned || v.age(s.object) < pendingGrace
	if len(broken) < len(s.Services) {
		f.Effect = "a part of the site " + s.label() + " is down"
	}
	return false
}

// outage is why a Service has no ready endpoint.
type outage struct {
	reason, remedy string
	cause          string // the key of a finding
	planned        bool
}

func (v *verdict) outageOf(namespace, service string) outage {
	at := name{Namespace: namespace, Name: service}
	if _, known := v.outages[at]; !known {
		if v.outages == nil {
			v.outages = map[name]outage{}
		}
		v.outages[at] = v.explainService(at, v.service(namespace, service))
	}
	return v.outages[at]
}

func (v *verdict) explainService(at name, service *corev1.Service) outage {
	switch {
	case service == nil:
		return outage{reason: "it does not exist", remedy: "create the Service, or correct its name in the route"}
	case len(service.Spec.Selector) == 0:
		return outage{reason: "it has no selector", remedy: "give it a selector, or an EndpointSlice"}
	case v.Missing["pods"] != nil:
		return outage{remedy: "check that its selector matches ready pods"}
	}
	pods, hint := v.selected(service)
	if len(pods) == 0 {
		return v.unmatched(service, hint)
	}
	o := outage{reason: "none of its pods is ready", remedy: fmt.Sprintf("look at them with `sheepctl get pods -n %s -l %s`", at.Namespace, labels.Set(service.Spec.Selector))}
	for _, p := range pods {
		switch w := v.workloads.Of(p); {
		case w != nil && w.Cause != nil:
			o.cause, o.planned, o.remedy = workloadCheck+":"+subjectOfWorkload(w), false, w.Cause.Remedy
			return o
		case v.downKey(p.Spec.NodeName) != "":
			o.cause = v.downKey(p.Spec.NodeName)
		case w != nil && w.Health == workload.Starting:
			o.planned = true
		}
	}
	return o
}

// selected returns the pods that a Service selects. If one label of the selector is on no pod, hint says so.
func (v *verdict) selected(service *corev1.Service) (pods []*corev1.Pod, hint string) {
	var fewest []*corev1.Pod
	for i, key := range slices.Sorted(maps.Keys(service.Spec.Selector)) {
		byValue := v.labelled(service.Namespace, key)
		candidates := byValue[service.Spec.Selector[key]]
		switch {
		case len(byValue) == 0:
			return nil, "no pod has the label " + key
		case len(candidates) == 0:
			return nil, fmt.Sprintf("the nearest is %s=%s", key, nearest(service.Spec.Selector[key], byValue))
		case i == 0 || len(candidates) < len(fewest):
			fewest = candidates
		}
	}
	selector := labels.SelectorFromValidatedSet(service.Spec.Selector)
	for _, p := range fewest {
		if selector.Matches(labels.Set(p.Labels)) {
			pods = append(pods, p)
		}
	}
	return pods, ""
}

// nearest returns the value whose letters differ least from those of a mistyped one.
func nearest(typed string, values map[string][]*corev1.Pod) (best string) {
	least := -1
	for value := range values {
		var surplus [256]int8 // label values have at most 63 bytes
		for i := range len(typed) {
			surplus[typed[i]]++
		}
		distance := len(typed)
		for i := range len(value) {
			if surplus[value[i]] > 0 {
				surplus[value[i]]--
				distance -= 2
			}
			distance++
		}
		if least < 0 || distance < least || distance == least && value < best {
			least, best = distance, value
		}
	}
	return best
}

// unmatched explains a selector without pods: by a workload that should have some, or as a mistake.
func (v *verdict) unmatched(service *corev1.Service, hint string) outage {
	selector := labels.SelectorFromValidatedSet(service.Spec.Selector)
	for _, c := range v.controllersIn(service.Namespace) {
		if !selector.Matches(labels.Set(c.Spec.Template.Metadata.Labels)) {
			continue
		}
		w := v.workloads.Named(c)
		o := outage{reason: subjectOfWorkload(w) + " has no pods", planned: w.Health == workload.Starting,
			remedy: fmt.Sprintf("look at it with `sheepctl describe %s %s -n %s`", strings.ToLower(w.Kind), w.Name, w.Namespace)}
		if w.Cause != nil {
			o.cause, o.remedy = workloadCheck+":"+subjectOfWorkload(w), w.Cause.Remedy
		} else if w.Health == workload.Idle {
			o.reason, o.remedy = o.reason+", because "+w.Summary, "scale it up, or remove the site"
		}
		return o
	}
	o := outage{reason: fmt.Sprintf("its selector %s matches no pod", selector), planned: v.age(service) < pendingGrace,
		remedy: fmt.Sprintf("compare it with `sheepctl get pods -n %s --show-labels`, and correct it with `sheepctl edit service %s -n %[1]s`", service.Namespace, service.Name)}
	if hint != "" {
		o.reason += "; " + hint
	}
	return o
}

// probed reports whether the site has responded well to the leader.
func (v *verdict) probed(s *site) bool {
	s.URL = s.probeURL()
	p, tried := v.Probes[s.URL]
	if !tried {
		return false
	}
	if !p.Failed() {
		s.evidence = fmt.Sprintf("it responds with %d at %s", p.Code, p.Address)
		return true
	}
	var f *Finding
	switch {
	case p.Code != 0:
		f = v.fail(s, Failed, fmt.Sprintf("%s responds with %d %s", s.URL, p.Code, http.StatusText(p.Code)),
			fmt.Sprintf("check the Service's ports, the events of the %s and the log of its pods. If that response is normal, set its annotation %s to another path, or to none", s.Kind, annotationProbe))
	case p.Reached:
		f = v.fail(s, Failed, "it has stopped responding at "+p.Address, "check the log of its pods, the ingress nodes and the firewalls before them")
	default: // a firewall may admit the visitors, and not the servers
		f = v.fail(s, Warning, "the leader gets no response from it at "+p.Address,
			fmt.Sprintf("try it from outside. If it works, let the servers reach that address, or set the annotation %s of the %s to none", annotationProbe, s.Kind))
	}
	if f.Detail = p.Error; p.Code != 0 {
		if refusal := v.byKey["ingress:"+subjectOf(s.Resource, s.Namespace, s.Name)+":"+refusedReason]; refusal != nil {
			f.CausedBy = refusal.Key
		}
	}
	for _, service := range s.Services {
		for _, e := range v.readyEndpoints(s.Namespace, service) {
			f.CausedBy = cmp.Or(f.CausedBy, v.downKey(ptr.Deref(e.NodeName, "")))
		}
	}
	if p.Code == 0 {
		f.CausedBy = cmp.Or(f.CausedBy, v.firstDownNode())
	}
	return false
}

// describeSites gives each site its own findings, and those about its object as a whole.
func (v *verdict) describeSites() []Site {
	ofObject := map[[3]string][]*Finding{}
	for _, f := range v.found {
		if f.Status != OK && f.Namespace != "" && !strings.HasPrefix(f.Subject, "host/") && !strings.HasPrefix(f.Subject, "secret/") {
			key := [3]string{f.Resource, f.Namespace, f.Name}
			ofObject[key] = append(ofObject[key], f)
		}
	}
	all := []Site{}
	for _, s := range v.sites {
		s.Status, s.Summary = OK, cmp.Or(s.evidence, "it has an address")
		for _, f := range slices.Concat(s.found, ofObject[[3]string{s.Resource, s.Namespace, s.Name}]) {
			s.Findings = append(s.Findings, *f)
		}
		slices.SortFunc(s.Findings, worstFirst)
		switch {
		case len(s.Findings) > 0:
			s.Status, s.Summary = s.Findings[0].Status, s.Findings[0].Message
		case len(s.Addresses) == 0:
			s.Status, s.Summary = Failed, "its Gateway has no address"
		case len(s.Services) > 0 && s.evidence == "":
			s.Status, s.Summary = Unknown, "its endpoints were not checked"
		}
		all = append(all, s.Site)
	}
	slices.SortStableFunc(all, func(a, b Site) int { return cmp.Or(severity[b.Status]-severity[a.Status], cmp.Compare(a.Host, b.Host)) })
	return all
}

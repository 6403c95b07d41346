package ingress

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// annotationClass is how Ingresses named their class before spec.ingressClassName.
const annotationClass = "kubernetes.io/ingress.class"

// ClassName returns the class that an Ingress names, or "".
func ClassName(i *networkingv1.Ingress) string {
	return ptr.Deref(i.Spec.IngressClassName, i.Annotations[annotationClass])
}

// IngressReport says what became of an Ingress.
type IngressReport struct {
	Object *networkingv1.Ingress
	// Ports are those that serve it. There are none if it is refused, or has none of its hosts.
	Ports []uint16
	// Problems has at most one for each reason.
	Problems []Problem

	sites []*site // on the HTTPS port
}

func (r *IngressReport) warn(p *Problem) {
	if p != nil && !slices.ContainsFunc(r.Problems, func(o Problem) bool { return o.Reason == p.Reason }) {
		r.Problems = append(r.Problems, *p)
	}
}

func (r *IngressReport) finish() {
	conflict, served := firstConflict(r.sites)
	r.warn(conflict)
	if !served {
		r.Ports = nil
	}
	for _, s := range r.sites {
		if s.placeholder && s.wantsTLS && !s.weak {
			r.warn(problemf(ReasonCertificate, "Host %s asks for TLS and names no Secret, so it gets a placeholder certificate, which clients reject. "+
				"Add the host and a secretName to spec.tls", s.host.name))
		}
	}
}

func (b *builder) addIngresses() {
	classes := map[string]*networkingv1.IngressClass{}
	for _, class := range b.IngressClasses {
		if class.Spec.Controller == wire.IngressController {
			classes[class.Name] = class
		}
	}
	ours := slices.DeleteFunc(slices.Clone(b.Ingresses), func(i *networkingv1.Ingress) bool { return classes[ClassName(i)] == nil })
	ours = oldestFirst(ours)
	others := readSiblings(ours)
	for _, i := range ours {
		t := &ingressTranslator{builder: b, siblings: others, IngressReport: &IngressReport{Object: i}, route: "Ingress/" + i.Namespace + "/" + i.Name}
		t.translate(classes[ClassName(i)])
		b.out.Ingresses = append(b.out.Ingresses, t.IngressReport)
	}
}

// ingressTranslator turns one Ingress into sites.
type ingressTranslator struct {
	*builder
	*IngressReport
	route    string
	options  options
	refusal  *refusal
	siblings siblings

	hosts []hostName // in the order of the spec
	paths map[hostName][]networkingv1.HTTPIngressPath
	// secrets are those of spec.tls. An entry without hosts is under the catch-all.
	secrets map[hostName][]string
	// certificateOnly are the wildcards of spec.tls that have nothing to serve. They reserve no names.
	certificateOnly map[hostName]bool
}

func (t *ingressTranslator) translate(class *networkingv1.IngressClass) {
	i := t.Object
	t.collectHosts()
	t.collectSecrets()
	t.options, t.refusal = readOptions(i.Annotations, t.warn), t.findRefusal(class)
	if problem := t.chargeAll(); problem != nil {
		t.warn(problem)
		t.guardOverLimit()
		return
	}
	t.out.Grant(i.Namespace, GrantedIngresses, i.Name)
	t.tls[PortHTTP] = false
	if t.refusal != nil {
		t.warn(&t.refusal.Problem)
		t.guardSiblings()
	} else if t.Ports = []uint16{PortHTTP}; len(i.Spec.TLS) > 0 {
		t.Ports = append(t.Ports, PortHTTPS)
	}
	if len(i.Spec.TLS) > 0 || t.options.tls != noTLS {
		t.tls[PortHTTPS] = true
	}
	for _, host := range t.hosts {
		t.addSites(host, t.certificateOnly[host])
	}
	if catchAll := ingressHost(""); i.Spec.DefaultBackend != nil && !slices.Contains(t.hosts, catchAll) && t.refusal == nil {
		t.addSites(catchAll, true)
	}
}

// collectHosts finds the names that the Ingress claims, and the paths of each.
func (t *ingressTranslator) collectHosts() {
	spec := &t.Object.Spec
	t.paths, t.certificateOnly = map[hostName][]networkingv1.HTTPIngressPath{}, map[hostName]bool{}
	add := func(host hostName, paths []networkingv1.HTTPIngressPath) {
		if _, known := t.paths[host]; !known {
			t.hosts, t.paths[host] = append(t.hosts, host), slices.Clip(paths)
		} else {
			t.paths[host] = append(t.paths[host], paths...)
		}
	}
	covering := map[hostName]bool{}
	for _, r := range spec.Rules {
		add(ingressHost(r.Host), ptr.Deref(r.HTTP, networkingv1.HTTPIngressRuleValue{}).Paths)
		covering[wildcardOf(r.Host)] = true
	}
	if len(spec.Rules) == 0 {
		add(ingressHost(""), nil)
	}
	// A TLS host without a rule gets the paths that match it. A wildcard that only describes the
	// certificate of some rules claims nothing.
	for _, tls := range spec.TLS {
		for _, name := range tls.Hosts {
			host := ingressHost(name)
			if _, known := t.paths[host]; known || covering[host] {
				continue
			}
			paths, ok := t.paths[wildcardOf(name)]
			if !ok {
				paths = t.paths[ingressHost("")]
			}
			add(host, paths)
			t.certificateOnly[host] = isWildcard(name) && len(paths) == 0 && spec.DefaultBackend == nil
		}
	}
}

// wildcardOf returns the Ingress wildcard that matches a name.
func wildcardOf(name string) hostName {
	_, parent, _ := strings.Cut(name, ".")
	return hostName{"*." + parent, true}
}

func (t *ingressTranslator) chargeAll() *Problem {
	spec, cost := &t.Object.Spec, usage{nameBytes: nameBytes(t.Object.Name)}
	longestKey := 0
	for _, tls := range spec.TLS {
		cost.nameBytes += nameBytes(tls.SecretName)
		longestKey = max(longestKey, len(t.Object.Namespace)+1+len(tls.SecretName))
	}
	cost.ruleBytes = len(t.hosts) * min(len(spec.TLS), maxCertificates) * longestKey // each host names its certificates
	perRule := ruleOverhead + partOverhead + len(t.route)
	for _, host := range t.hosts {
		paths, copies := t.paths[host], 1+len(t.guardedHosts(host))
		rules := copies * (len(paths) + 1)
		cost = cost.plus(usage{rules: rules, ruleBytes: 2 * perRule * rules, nameBytes: nameBytes(host.name)}) // on both ports
		for i := 0; i < len(paths) && cost.ruleBytes <= namespaceLimit.ruleBytes; i++ {
			cost.ruleBytes += 2 * copies * textBytes(paths[i].Path)
			if t.refusal != nil { // which makes it a regular expression
				cost.ruleBytes += 2 * copies * instructionBytes * len(paths[i].Path)
			}
		}
	}
	return t.charge(t.Object.Namespace, cost)
}

// findRefusal looks for protection that the proxy cannot give.
func (t *ingressTranslator) findRefusal(class *networkingv1.IngressClass) *refusal {
	var found *refusal
	if class.Spec.Parameters != nil {
		found = &refusal{Problem: *problemf("InvalidParameters", "Not served: IngressClass %s has spec.parameters, which the proxy does not support. Remove that field", class.Name)}
	}
	found = found.and(findProtection("this Ingress", t.Object.Annotations, false))
	check := func(backend *networkingv1.IngressBackend) {
		if backend != nil && backend.Service != nil {
			found = found.and(t.service(Name{Namespace: t.Object.Namespace, Name: backend.Service.Name}).refusal)
		}
	}
	check(t.Object.Spec.DefaultBackend)
	for _, r := range t.Object.Spec.Rules {
		for _, p := range ptr.Deref(r.HTTP, networkingv1.HTTPIngressRuleValue{}).Paths {
			check(&p.Backend)
		}
	}
	return found
}

// maxCertificates limits those of one host in one Ingress.
const maxCertificates = 4

func (t *ingressTranslator) collectSecrets() {
	t.secrets = map[hostName][]string{}
	for _, tls := range t.Object.Spec.TLS {
		names := tls.Hosts
		if len(names) == 0 {
			names = []string{""}
		}
		for _, name := range names {
			host := ingressHost(name)
			secrets := t.secrets[host]
			switch {
			case tls.SecretName == "": // it asks for TLS all the same
			case len(secrets) < maxCertificates:
				secrets = append(secrets, tls.SecretName)
			default:
				t.warn(problemf(ReasonCertificate, "Secret %s is not used for %s: a host has at most %d certificates", tls.SecretName, host.name, maxCertificates))
			}
			t.secrets[host] = secrets
		}
	}
}

// secretsOf returns the most specific Secrets for a host, and whether spec.tls matches it at all.
func (t *ingressTranslator) secretsOf(host hostName) (names []string, listed bool) {
	for _, entry := range []hostName{host, wildcardOf(host.name), ingressHost("")} {
		if some, ok := t.secrets[entry]; ok && len(names) == 0 {
			names, listed = some, true
		}
	}
	return names, listed
}

func (t *ingressTranslator) wantsTLS(host hostName) bool {
	_, listed := t.secretsOf(host)
	return listed || t.options.tls >= tlsForAllHosts || t.options.tls == tlsForListedHosts && len(t.secrets) == 0
}

// ReasonCertificate is the Problem of an Ingress whose Secret is absent or invalid.
const ReasonCertificate = "CertificateUnavailable"

// addSites adds a host on both ports. Without a certificate of its own it is on the HTTPS port all
// the same, since another Ingress of the namespace may bring one for that host.
func (t *ingressTranslator) addSites(host hostName, weak bool) {
	plain := &site{object: t.Object, host: host, port: PortHTTP, owner: t.Object.Namespace, weak: weak, rules: t.rules(host)}
	secure := *plain
	secure.port, secure.wantsTLS, secure.certificates = PortHTTPS, t.wantsTLS(host), t.certificates(host, weak)
	plain.redirect = !t.options.noRedirect || t.options.tls == tlsOnly
	t.IngressReport.sites = append(t.IngressReport.sites, &secure)
	t.builder.sites = append(t.builder.sites, plain, &secure)
}

func (t *ingressTranslator) certificates(host hostName, quiet bool) (all []certificate) {
	names, _ := t.secretsOf(host)
	for _, name := range names {
		c := t.certificate(Name{Namespace: t.Object.Namespace, Name: name}, host.name)
		t.warn(c.problem(ReasonCertificate))
		if !quiet && c.source == c.secret && c.fault != nil {
			t.warn(problemf("CertificateMismatch", "Secret %s: %v, so clients reject it", name, c.fault))
		}
		all = append(all, c)
	}
	return all
}

func (t *ingressTranslator) rules(host hostName) []rule {
	if t.refusal != nil && t.refusal.wholeHost {
		return refuseHost(t.Object, t.route, http.StatusServiceUnavailable)
	}
	rules := t.pathRules(host)
	if t.Object.Spec.DefaultBackend != nil {
		rules = append(rules, t.defaultRule())
	}
	return rules
}

func (t *ingressTranslator) defaultRule() rule {
	r := newRule(t.Object, t.route, routetable.Match{})
	r.precedence = defaultBackend
	t.setBackend(&r, t.Object.Spec.DefaultBackend)
	return r
}

func (t *ingressTranslator) pathRules(host hostName) (rules []rule) {
	for i := range t.paths[host] {
		if p := &t.paths[host][i]; t.refusal != nil {
			rules = append(rules, t.refusedPath(host, p))
		} else {
			rules = append(rules, t.pathRule(p))
		}
	}
	return rules
}

// pathRule treats ImplementationSpecific as Prefix.
func (t *ingressTranslator) pathRule(p *networkingv1.HTTPIngressPath) rule {
	match := routetable.Match{Path: cmp.Or(p.Path, "/")}
	pathType := ptr.Deref(p.PathType, networkingv1.PathTypeImplementationSpecific)
	if pathType == networkingv1.PathTypeExact {
		match.PathType = routetable.PathExact
	}
	if pathType == networkingv1.PathTypeImplementationSpecific && strings.ContainsAny(p.Path, patternCharacters) {
		t.warn(problemf("LiteralPath", "Path %q is matched as a literal prefix. For a regular expression use an HTTPRoute", p.Path))
	}
	r := newRule(t.Object, t.route, match)
	t.setBackend(&r, &p.Backend)
	return r
}

func (t *ingressTranslator) setBackend(r *rule, backend *networkingv1.IngressBackend) {
	if t.refusal != nil {
		r.refuse(http.StatusServiceUnavailable)
		return
	}
	var key string
	var problem *Problem
	if s := backend.Service; s != nil {
		key, problem = t.backend(Name{Namespace: t.Object.Namespace, Name: s.Name}, s.Port)
	} else {
		problem = problemf("UnsupportedBackend", "A resource backend is not supported. Name a Service")
	}
	if problem != nil {
		t.warn(problem)
		r.Response = &routetable.Response{Status: http.StatusServiceUnavailable, Body: "This route has no usable Service. Its owner finds the reason with sheepctl describe.\n"}
		return
	}
	r.Targets = []routetable.Target{{Backend: key, Weight: 1}}
	r.BodyBytes, r.ResponseTimeout = t.options.bodyBytes, t.options.responseTimeout
}

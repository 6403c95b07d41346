package ingress

import (
	"cmp"
	"net/http"
	"regexp"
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

	sites []*site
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
}

func (b *builder) addIngresses() {
	classes := map[string]*networkingv1.IngressClass{}
	for _, class := range b.IngressClasses {
		if class.Spec.Controller == wire.IngressController {
			classes[class.Name] = class
		}
	}
	ours := slices.DeleteFunc(slices.Clone(b.Ingresses), func(i *networkingv1.Ingress) bool { return classes[ClassName(i)] == nil })
	for _, i := range oldestFirst(ours) {
		t := &ingressTranslator{builder: b, IngressReport: &IngressReport{Object: i}, route: "Ingress/" + i.Namespace + "/" + i.Name}
		t.translate(classes[ClassName(i)])
		b.out.Ingresses = append(b.out.Ingresses, t.IngressReport)
	}
}

// ingressTranslator turns one Ingress into sites.
type ingressTranslator struct {
	*builder
	*IngressReport
	route   string
	options options
	refusal *refusal

	hosts []hostName // in the order of the spec
	paths map[hostName][]networkingv1.HTTPIngressPath
	// certificateOnly are the wildcards of spec.tls that have nothing to serve. They reserve no names.
	certificateOnly map[hostName]bool
}

func (t *ingressTranslator) translate(class *networkingv1.IngressClass) {
	i := t.Object
	t.collectHosts()
	if problem := t.chargeAll(); problem != nil {
		t.warn(problem)
		return
	}
	t.out.Grant(i.Namespace, GrantedIngresses, i.Name)
	t.tls[PortHTTP] = false
	if t.refusal = t.findRefusal(class); t.refusal != nil {
		t.warn(&t.refusal.Problem)
	} else if t.Ports = []uint16{PortHTTP}; len(i.Spec.TLS) > 0 {
		t.Ports = append(t.Ports, PortHTTPS)
	}
	if len(i.Spec.TLS) > 0 {
		t.tls[PortHTTPS] = true
	}
	t.options = readOptions(i.Annotations, t.warn)
	secrets := t.secretsByHost()
	for _, host := range t.hosts {
		t.addSites(host, secrets, t.certificateOnly[host])
	}
	if catchAll := ingressHost(""); i.Spec.DefaultBackend != nil && !slices.Contains(t.hosts, catchAll) && t.refusal == nil {
		t.addSites(catchAll, secrets, true)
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
		paths := t.paths[host]
		cost = cost.plus(usage{rules: len(paths) + 1, ruleBytes: 2 * perRule * (len(paths) + 1), nameBytes: nameBytes(host.name)}) // on both ports
		for i := 0; i < len(paths) && cost.ruleBytes <= namespaceLimit.ruleBytes; i++ {
			cost.ruleBytes += 2 * textBytes(paths[i].Path)
			if strings.ContainsAny(paths[i].Path, patternCharacters) { // a refusal makes it a regular expression
				cost.ruleBytes += 2 * instructionBytes * len(paths[i].Path)
			}
		}
	}
	return t.charge(t.Object.Namespace, cost)
}

// findRefusal looks for protection that the proxy cannot give.
func (t *ingressTranslator) findRefusal(class *networkingv1.IngressClass) *refusal {
	if class.Spec.Parameters != nil {
		return &refusal{Problem: *problemf("InvalidParameters", "Not served: IngressClass %s has spec.parameters, which the proxy does not support. Remove that field", class.Name)}
	}
	found := findProtection("this Ingress", t.Object.Annotations, false)
	check := func(backend *networkingv1.IngressBackend) {
		if found == nil && backend != nil && backend.Service != nil {
			found = t.service(Name{Namespace: t.Object.Namespace, Name: backend.Service.Name}).refusal
		}
	}
	check(t.Object.Spec.DefaultBackend)
	for _, host := range t.hosts {
		for i := range t.paths[host] {
			check(&t.paths[host][i].Backend)
		}
	}
	return found
}

// maxCertificates limits those of one host in one Ingress.
const maxCertificates = 4

// secretsByHost returns the Secrets of spec.tls. An entry without hosts is under the catch-all.
func (t *ingressTranslator) secretsByHost() map[hostName][]string {
	secrets := map[hostName][]string{}
	for n, tls := range t.Object.Spec.TLS {
		if tls.SecretName == "" {
			t.warn(problemf(ReasonCertificate, "spec.tls[%d] has no secretName, and the proxy has no default certificate. Name a Secret", n))
			continue
		}
		names := tls.Hosts
		if len(names) == 0 {
			names = []string{""}
		}
		for _, name := range names {
			if host := ingressHost(name); len(secrets[host]) < maxCertificates {
				secrets[host] = append(secrets[host], tls.SecretName)
			} else {
				t.warn(problemf(ReasonCertificate, "Secret %s is not used for %s: a host has at most %d certificates", tls.SecretName, host.name, maxCertificates))
			}
		}
	}
	return secrets
}

// ReasonCertificate is the Problem of an Ingress whose Secret is absent or invalid.
const ReasonCertificate = "CertificateUnavailable"

// addSites adds a host on both ports. Without a certificate of its own it is on the HTTPS port all
// the same, since another Ingress of the namespace may bring one for that host.
func (t *ingressTranslator) addSites(host hostName, secrets map[hostName][]string, weak bool) {
	plain := &site{object: t.Object, host: host, port: PortHTTP, owner: t.Object.Namespace, weak: weak, rules: t.rules(host)}
	secure := *plain
	secure.port = PortHTTPS
	secure.certificates, secure.secrets = t.certificates(host, secrets, weak)
	if plain.redirect = !t.options.noRedirect; t.options.httpsOnly {
		plain.rules = slices.Clone(plain.rules)
		for i := range plain.rules {
			plain.rules[i].redirectToHTTPS()
		}
	}
	t.IngressReport.sites = append(t.IngressReport.sites, plain)
	t.builder.sites = append(t.builder.sites, plain, &secure)
}

func (t *ingressTranslator) certificates(host hostName, secrets map[hostName][]string, quiet bool) (keys []string, named []Name) {
	names := secrets[host]
	for _, wider := range []hostName{wildcardOf(host.name), ingressHost("")} {
		if len(names) == 0 {
			names = secrets[wider]
		}
	}
	for _, name := range names {
		named = append(named, Name{Namespace: t.Object.Namespace, Name: name})
		key, pair := t.certificate(named[len(named)-1])
		if pair.Err != nil {
			t.warn(problemf(ReasonCertificate, "Host %s has no HTTPS yet: Secret %s: %v", host.name, name, pair.Err))
			continue
		}
		if !quiet && !pair.covers(host.name) {
			t.warn(problemf("CertificateMismatch", "The certificate in Secret %s is not valid for %s, so clients reject it", name, host.name))
		}
		keys = append(keys, key)
	}
	return keys, named
}

func (t *ingressTranslator) rules(host hostName) (rules []rule) {
	for i := range t.paths[host] {
		rules = append(rules, t.pathRule(&t.paths[host][i]))
	}
	if backend := t.Object.Spec.DefaultBackend; backend != nil {
		r := newRule(t.Object, t.route, routetable.Match{})
		r.precedence = defaultBackend
		t.setBackend(&r, backend)
		rules = append(rules, r)
	}
	if t.refusal != nil && t.refusal.wholeHost {
		r := newRule(t.Object, t.route, routetable.Match{})
		r.precedence = wholeHost
		r.refuse(http.StatusServiceUnavailable)
		return []rule{r}
	}
	return rules
}

// patternCharacters show that a path was written as a regular expression.
const patternCharacters = `*?+()[]{}|^$\`

// pathRule treats ImplementationSpecific as Prefix.
func (t *ingressTranslator) pathRule(p *networkingv1.HTTPIngressPath) rule {
	match := routetable.Match{Path: cmp.Or(p.Path, "/")}
	pathType := ptr.Deref(p.PathType, networkingv1.PathTypeImplementationSpecific)
	if pathType == networkingv1.PathTypeExact {
		match.PathType = routetable.PathExact
	}
	r := newRule(t.Object, t.route, match)
	if at := strings.IndexAny(p.Path, patternCharacters); at >= 0 && pathType != networkingv1.PathTypeExact {
		if t.refusal != nil { // refuse all that the pattern may have meant
			literal := strings.TrimRight(p.Path[:at], "./")
			r.Match, r.pathLength = routetable.Match{PathType: routetable.PathRegexp, Path: "(?is)" + regexp.QuoteMeta(literal) + ".*"}, len(literal)
		} else if pathType == networkingv1.PathTypeImplementationSpecific {
			t.warn(problemf("LiteralPath", "Path %q is matched as a literal prefix. For a regular expression use an HTTPRoute", p.Path))
		}
	}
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

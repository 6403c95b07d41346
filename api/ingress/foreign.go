package ingress

import (
	"regexp"
	"slices"
	"strings"
)

// The annotations that are not in the table are those of other controllers, and misspelled ones. None has an
// effect. Whether one may protect its site is judged by the words in its key, since a miss would publish the site.
var (
	// controllerWords mark the prefix of an ingress controller's annotation.
	controllerWords = wordSet("ingress nginx traefik haproxy konghq kong projectcontour contour apisix zalando skipper pomerium citrix netscaler " +
		"higress ngrok caddy bunkerweb voyager appscode getambassador gloo kgateway envoyproxy f5 appprotect appprotectdos ako gke ncp tyk")
	// protectiveWords mean protection under any prefix.
	protectiveWords = wordSet("auth authn authz authentication authorization authenticate basicauth forwardauth oauth oauth2 oidc jwt mtls " +
		"whitelist allowlist blacklist denylist blocklist ipallowlist ipwhitelist waf wafv2 modsecurity")
	// protectiveControllerWords mean protection, or may, under a controller's prefix.
	protectiveControllerWords = wordSet("allow allowed deny block cidr cidrs range ranges acl snippet snippets config middleware middlewares plugin plugins " +
		"policy policies filter predicate routes satisfy verify security owasp protect csrf limit ratelimit passthrough ciphers options scheme " +
		"entrypoints shield frontendconfig conditions access internal responder ca")
	// harmlessPhrases are parts of names that have such a word and protect nothing.
	harmlessPhrases = []string{"cors-allow", "cors-config", "ingress.allow-http", "affinity-canary", "serversscheme", "traffic-policy", "lb-policy", "access-log"}
	// bystanderWords mark the prefix of a tool that sees no request, and digestWords a key that only tracks changes.
	bystanderWords = wordSet("reloader argocd argoproj fluxcd helm kapp gethomepage hajimari forecastle " +
		"prometheus datadoghq backstage")
	digestWords = wordSet("checksum checksums sha256sum")
	// hostWidePhrases are parts of names whose effect is on the whole host.
	hostWidePhrases = []string{"server-snippet", "auth-tls", "passthrough", "client-ca", "mtls", "mutual-auth", "tls.options", "verify-client"}
)

func wordSet(text string) map[string]bool {
	set := map[string]bool{}
	for word := range strings.FieldsSeq(text) {
		set[word] = true
	}
	return set
}

func hasWord(text string, set map[string]bool) bool {
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == '.' || r == '-' || r == '_' }) {
		if set[word] {
			return true
		}
	}
	return false
}

func hasPhrase(text string, phrases []string) bool {
	return slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(text, phrase) })
}

// splitKey returns the name in an annotation's key, and whether the prefix is an ingress controller's.
func splitKey(key string) (name string, ofController bool) {
	prefix, name, ok := strings.Cut(strings.ToLower(key), "/")
	if !ok {
		return prefix, false
	}
	return name, hasWord(prefix, controllerWords)
}

// protects reports whether an annotation restricts who reaches a site.
func protects(key, value string, controllersOnly bool) bool {
	name, ofController := splitKey(key)
	switch {
	case !ofController && controllersOnly, hasPhrase(name, harmlessPhrases), isHarmless(name, value):
		return false
	case isBookkeeping(key, value):
		return false
	case strings.HasSuffix(strings.ToLower(key), "pomerium.io/"+name):
		return true // it authenticates every request
	}
	if hasWord(name, protectiveWords) {
		return true
	}
	return ofController && hasWord(name, protectiveControllerWords)
}

var hexDigest = regexp.MustCompile(`^[0-9a-f]{32,128}$`)

// isBookkeeping reports whether an annotation is for a tool that cannot protect a site, as checksum/oauth-secret is.
func isBookkeeping(key, value string) bool {
	name, ofController := splitKey(key)
	prefix, _, hasPrefix := strings.Cut(strings.ToLower(key), "/")
	switch {
	case hasWord(prefix, digestWords):
		return true
	case ofController:
		return false
	case hasWord(name, digestWords), strings.Contains(key, "hash") && hexDigest.MatchString(value):
		return true
	}
	return hasPrefix && hasWord(prefix, bystanderWords)
}

// isHarmless reports whether a value turns the protection off. cert-manager's solver, for one, sets an
// allow list with every address.
func isHarmless(name, value string) bool {
	switch {
	case strings.HasPrefix(name, "enable-") || strings.HasSuffix(name, "passthrough") || name == "ssl-verify":
		return value == "false"
	case strings.HasPrefix(name, "whitelist") || strings.HasPrefix(name, "allow"):
		return slices.Contains(splitList(value), "0.0.0.0/0")
	case name == "scheme":
		return value == "internet-facing"
	case name == "router.entrypoints": // Traefik's public ones
		return !slices.ContainsFunc(splitList(value), func(e string) bool { return e != "web" && e != "websecure" })
	}
	return false
}

func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' || r == '\n' })
}

// findProtection returns a refusal that names the protective annotations of an object whose
// annotations are not translated, or nil.
func findProtection(object string, annotations map[string]string, controllersOnly bool) *refusal {
	var keys []string
	for key, value := range annotations {
		if protects(key, value, controllersOnly) {
			keys = append(keys, key)
		}
	}
	return refusalFor(object, keys)
}

// refusalFor returns nil if there are no keys.
func refusalFor(object string, keys []string) *refusal {
	if len(keys) == 0 {
		return nil
	}
	slices.Sort(keys)
	return &refusal{
		Problem: *problemf(ReasonUnsupportedAnnotation, "Not served: %s has the annotation %s, which may protect the site, and which this proxy does not implement. "+
			"Move the protection into the application and remove the annotation, or use the class of the controller that implements it", object, listed(keys)),
		wholeHost:   slices.ContainsFunc(keys, func(key string) bool { return hasPhrase(key, hostWidePhrases) }),
		bySegments:  !slices.ContainsFunc(keys, func(key string) bool { return !strings.HasPrefix(key, nginxPrefix) }),
		acrossHosts: slices.ContainsFunc(keys, func(key string) bool { return strings.HasPrefix(key, traefikPrefix) }),
	}
}

// listed joins the first few items.
func listed(items []string) string {
	const most = 8
	if len(items) > most {
		return strings.Join(items[:most], ", ") + " and others"
	}
	return strings.Join(items, ", ")
}

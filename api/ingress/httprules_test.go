package ingress

import "testing"

func TestOnlyProtectionsTakeARuleDown(t *testing.T) {
	const web = "backendRefs: [{name: web, port: 80}]"
	headers := func(change string) string {
		return "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {" + change + "}}]"
	}
	for _, test := range []struct{ fields, outcome, warning string }{
		{"retry: {attempts: 3, codes: [503]}", "a/web", "is served without retry"},
		{"retry: {attempts: 0}", "a/web", ""},
		{"filters: [{type: RequestMirror, requestMirror: {backendRef: {name: copy, port: 80}}}]", "a/web", "without its filter RequestMirror"},
		{"timeouts: {request: soon}", "a/web", "without one of its timeouts"},
		{"sessionPersistence: {cookie: {name: 'a b'}}", "a/web", "without sessionPersistence"},
		{headers("set: [{name: Connection, value: Upgrade}]"), "a/web", "without its header Connection"},
		{headers("set: [{name: Connection, value: close}]"), "500", "get status 500"},
		{headers("remove: [Upgrade]"), "500", "get status 500"},
		{"retry: {attempts: 3}, filters: [{type: ExternalAuth}]", "500", "get status 500"},
	} {
		t.Run(test.fields, func(t *testing.T) {
			c := newCluster(t)
			c.gateway("a/g", "[{name: http, port: 80, protocol: HTTP}]")
			route := c.route("a/r", "a/g", "{hostnames: [a.org], rules: [{"+test.fields+", "+web+"}]}")
			c.expect("80 a.org/ -> " + test.outcome)
			c.expectWarning(route, test.warning)
		})
	}
}

package parity

// transportDifferences are the deliberate ones. Their cases begin with "section, label", and lack the
// words that both responses share.
var transportDifferences = []difference{
	{
		what:  "A request without credentials gets 401, not 403. Only health checks, `/version` and the [token keys](security.md#verifying-tokens-outside-the-cluster) can be read anonymously.",
		why:   "A binding for `system:anonymous` cannot open the cluster by mistake.",
		cases: `^(credentials, (none|none for discovery|basic|token in the query)|sockets, token without a socket): 403 Status\(Forbidden\) \| 401 Status\(Unauthorized\)$`,
	}, {
		what: "With a client certificate, a write or a WebSocket from another `Origin` gets 403, except for a WebSocket from `localhost`. With a bearer token it is served, whatever cookies it has.",
		why:  "A browser adds its user's certificate to the requests of any page. Give a dashboard a token. Older Go clients always send `localhost`.",
	}, {
		what:  "Health checks ignore an invalid token.",
		why:   "An expired token must not take all servers out of a load balancer.",
		cases: `^credentials, wrong token for health: 401 .*\| 200 `,
	}, {
		what:  "A watch from a `resourceVersion` that the server has not reached gets 504 after a few seconds. Kubernetes keeps it open and silent.",
		why:   "The client should try another server. After a restore, older versions are expired, so clients list again.",
		cases: `^watches, future: 200 \| 504 Retry-After Status\(Timeout\)$`,
	}, {
		what:  "A query with `;` or a malformed escape gets 400. Kubernetes drops that parameter.",
		why:   "A deletion without its selector would delete everything.",
		cases: `^queries, (malformed escape|semicolon): 200 \S+ \| 400 `,
	}, {
		what:  "The log of a pod without a node is a 400 with that reason, not an empty 204.",
		why:   "An empty log would hide that the pod is not scheduled.",
		cases: `^sockets, log of an unbound pod: 204 \| 400 `,
	}, {
		what: "These are served, although Kubernetes refuses them: `HEAD`, `Accept: application/*`, `Accept: text/plain` for a log, `?export`, which has no effect, " +
			"a path with a doubled first slash or an empty group, and a WebSocket watch without an `Origin` or with several subprotocols.",
		why: "Their meaning is clear. Avoid them in a client that must also work with Kubernetes.",
		cases: `^(methods, head .*|negotiation, any application|queries, export|routes, (two slashes first|empty group)|sockets, (without an origin|two subprotocols)): 4.*\| (200|101)|` +
			`^sockets, log as text: 406 .*\| 404 `,
	}, {
		what: "An unknown path or a malformed request gets a `Status`, also where Kubernetes sends plain text or a 500. A request with several faults may be refused for another one of them. " +
			"For example, an unknown resource gets 404 before it is authorized.",
		why: "Clients can show the reason. The request fails on both.",
		cases: `^routes, .*: 404 Content-Type=text\S+ \| 404 \S+ Status\(NotFound\)$|` +
			`^(credentials, (forbidden unknown path|group without a user)|routes, (escaped percent|deletion with an empty namespace)|` +
			`negotiation, html for an error|bodies, null|watches, malformed version): [45].*\| 4`,
	}, {
		what: "A browser gets compact JSON if a script makes the request. Kubernetes also indents some errors for every client, " +
			"and Shepherd the issuer's document.",
		why:   "Compact lists are cached, and smaller. Add `?pretty=true` to get indentation.",
		cases: `^negotiation, (script of a page: 200 indented \| 200|.*: 40[06] indented \| 40[06])$|^routes, issuer: 200 \| 200 indented$`,
	}, {
		what:  "A response to a client on loopback is not compressed.",
		why:   "That would cost CPU time and save nothing.",
		cases: `^negotiation, large gzip: 200 Content-Encoding=gzip \| 200$`,
	}, {
		what:  "OpenAPI v3 is served only as JSON, and its index has that content type too.",
		why:   "kubectl and client-go read it as JSON. OpenAPI v2 is also served as protobuf.",
		cases: `^negotiation, openapi(: 200 \S+ \| 200 | in protobuf: 200 \S+ \| 406 )`,
	}, {
		what: "In `componentstatuses`, `scheduler`, `controller-manager` and `etcd-0` are healthy while the server reaches a leader with a quorum. `/healthz/etcd` equals `/readyz`.",
		why:  "All three are parts of the leader. [`sheepctl doctor`](findings.md) checks more.",
	}, {
		what: "A Binding that is sent to `/bindings` is admitted and audited as `pods/binding`.",
		why:  "One policy covers both paths. RBAC still tells them apart.",
	},
}

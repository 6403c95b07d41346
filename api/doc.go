// Package api is the HTTP server of the control plane: the Kubernetes API on
// the wire, served by every replica.
//
// Reads and watches are answered from this replica's own store. A read without
// an explicit resourceVersion first asks for a read index, so that what a
// client sees never goes back when it moves from one replica to another.
// Writes are buffered whole and forwarded to the leader, which decides and
// proposes them; the package knows the consensus only through the small
// interfaces declared in server.go.
//
// Whoever causes a cost pays for it. A client has a share of a server's places for
// requests and of its memory for bodies and unread answers (shares), and its turn
// when something takes long to compute (turns). A body is weighed before anything is
// made of it, and becomes JSON or protobuf on the server that the client has chosen:
// the leader reads nothing else, and answers what is too much for it instead of
// leaving it to the next leader.
//
// The life of a request:
//
//	ServeHTTP        identity, size limit, metrics, panic recovery
//	  ParseRequest   path, method and query -> RequestInfo
//	  authorize      may this identity do that
//	  serveGet | serveList | serveWatch | serveLogs | servePodStream | serveProxy | serveWrite | serveDiscovery ...
//	  negotiate      Accept -> JSON, YAML or protobuf; object, Table or metadata alone
package api

// Package wire holds what servers and agents say to each other: protocol
// names, paths, message types and their codecs, and the readings of a pod or a
// node on which all must agree. It imports none of the other packages and starts nothing.
//
// There are two encodings. What people and agents meet on the API port (join,
// heartbeat, status, server list) is JSON. What only servers exchange over
// their links, many times a second, is a versioned binary form (see codec.go).
// Both ignore fields they do not know, so servers of neighbouring versions
// understand each other.
package wire

import "errors"

// ErrAmbiguous is part of the error when a command or a request may or may not
// have been applied. Sending it again under the same ID is safe; as a new
// request it could happen twice, so no client must be invited to.
var ErrAmbiguous = errors.New("outcome unknown")

// ALPN names that tell the protocols on the one TLS port apart. Everything
// else on that port is the API (h2, http/1.1).
const (
	// ProtoRaft carries Raft's own RPCs; server certificates only.
	ProtoRaft = "shepherd-raft/1"
	// ProtoLink carries what servers ask of each other, as HTTP/2; server
	// certificates only.
	ProtoLink = "shepherd-link/1"
	// ProtoAgent carries an agent's multiplexed streams; agent certificates only.
	ProtoAgent = "shepherd-agent/1"
)

// Paths on the API port that are Shepherd's own.
const (
	// PathPrefix begins every path that is not Kubernetes' API.
	PathPrefix = "/shepherd/v1/"
	// PathJoin takes a JoinRequest with a bearer token and no certificate.
	PathJoin = "/shepherd/v1/join"
	// PathRenew takes a RenewRequest under the certificate to be renewed.
	PathRenew = "/shepherd/v1/renew"
	// PathHeartbeat takes a Heartbeat under an agent's certificate.
	PathHeartbeat = "/shepherd/v1/heartbeat"
	// PathStatus answers with a ClusterStatus.
	PathStatus = "/shepherd/v1/status"
	// PathTransfer takes a TransferRequest and moves leadership.
	PathTransfer = "/shepherd/v1/transfer"
	// PathRemove takes a MemberRequest and removes that server for good. The status 425 Too Early says that
	// a node knows no other server yet, and that the request should be repeated.
	PathRemove = "/shepherd/v1/remove"
	// PathPromote takes a MemberRequest and gives that server a vote.
	PathPromote = "/shepherd/v1/promote"
	// PathRotateKey makes the servers seal with a new data key. It takes an empty
	// object and answers with a RotateKeyResponse.
	PathRotateKey = "/shepherd/v1/rotate-key"
	// PathRotateToken revokes join tokens and makes new ones. It takes a
	// RotateTokenRequest and answers with a RotateTokenResponse.
	PathRotateToken = "/shepherd/v1/rotate-token"
	// PathMeet takes a MeetRequest and answers with a MeetResponse.
	PathMeet = "/shepherd/v1/meet"
	// PathServers answers with a ServerList, so that agents know every server.
	PathServers = "/shepherd/v1/servers"
)

// HeaderUnavailable is "true" on a 503 from a server that cannot serve and has not acted
// on the request. Any such request is safe to send to another server.
const HeaderUnavailable = "Shepherd-Unavailable"

// Bounds of what one message may hold. A decoder refuses more.
const (
	// MaxBody is the largest body of one write, in bytes.
	MaxBody = 3 << 20
	// MaxMessage is the largest encoded message, in bytes: a body and what
	// surrounds it, or a response with an object and its table row.
	MaxMessage = 16 << 20
	// MaxSmall is the largest encoded message that is not a Request or a Response.
	MaxSmall = 1 << 20
	// MaxReport is the largest encoded WatchReport, in bytes: its length fits in two.
	MaxReport = 1<<16 - 1
	// maxItems bounds the repeated fields of one message.
	maxItems = 65536
)

// Error is the JSON body of every failed request on Shepherd's own paths.
type Error struct {
	Message string `json:"message"`
	// Cause is stated where a client decides on the kind of the failure.
	Cause Cause `json:"cause,omitempty"`
}

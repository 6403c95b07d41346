package wire

import "time"

// Heartbeat says that an agent is alive. Who it is comes from its certificate
// alone.
type Heartbeat struct {
	// Sequence is echoed, so that an agent can tell to which of its heartbeats
	// an answer belongs: its lease runs from the moment it SENT that one.
	Sequence uint64 `json:"sequence"`
	// BootID identifies the boot of the machine.
	BootID string `json:"bootID,omitempty"`
	// Probes replaces the node's earlier report. Nil means that all its subjects respond.
	Probes *ProbeReport `json:"probes,omitempty"`
}

// HeartbeatAck is sent only after a majority of the replicas has recorded the
// heartbeat.
type HeartbeatAck struct {
	Sequence uint64 `json:"sequence"`
	Replicas int    `json:"replicas"` // how many had recorded it by then
}

// Age is how long ago a node was last heard. Ages are never clock times, so
// they mean the same on every machine.
type Age struct {
	Node string
	Age  time.Duration
}

// HeartbeatRecord passes heartbeats on to the other replicas.
type HeartbeatRecord struct {
	From string
	Ages []Age
}

// HeartbeatRecorded is a replica's answer: it has recorded all of them.
type HeartbeatRecorded struct{ ID string }

// AgesReply holds what one replica knows about the nodes' heartbeats.
type AgesReply struct {
	ID   string
	Term uint64
	// Uptime is the age of any node that is not listed.
	Uptime time.Duration
	Ages   []Age
}

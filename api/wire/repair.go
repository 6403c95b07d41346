package wire

import "time"

// Repairing is part of the message with which a server refuses requests until its data is repaired.
// Clients before release 0.7 look for it. Later ones get CauseRepairing.
const Repairing = "is repairing corrupt data"

// Repair is a corrupt file that a server has repaired by itself.
type Repair struct {
	Time   time.Time `json:"time"` // by that server's clock
	File   string    `json:"file"`
	Cause  string    `json:"cause"`
	Action string    `json:"action"`
	// LostWrites says that no file was corrupt, but the cluster went on from an older copy. Action is then a remedy.
	LostWrites bool `json:"lostWrites,omitempty"`
}

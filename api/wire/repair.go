package wire

import "time"

// Repair is a corrupt file that a server has repaired by itself.
type Repair struct {
	Time   time.Time `json:"time"` // by that server's clock
	File   string    `json:"file"`
	Cause  string    `json:"cause"`
	Action string    `json:"action"`
	// LostWrites says that no file was corrupt, but the cluster went on from an older copy. Action is then a remedy.
	LostWrites bool `json:"lostWrites,omitempty"`
}

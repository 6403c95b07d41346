package wire

import "time"

// Repair is a corrupt file that a server has repaired by itself.
type Repair struct {
	Time   time.Time `json:"time"` // by that server's clock
	File   string    `json:"file"`
	Cause  string    `json:"cause"`
	Action string    `json:"action"`
}

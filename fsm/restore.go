package fsm

import (
	"encoding/json"
	"time"
)

// RestoreKey exists from the restore of a backup until an administrator confirms it.
//
// Invariant: while it exists, the cluster leaves alone what it shares with its original, such as
// backup targets, volumes and VIPs. The original may still run.
var RestoreKey = Key{Resource: "restores" + internalSuffix, Name: "unconfirmed"}

// RestoreUnconfirmed reports whether the state is from a backup whose restore is not confirmed.
func (v *View) RestoreUnconfirmed() bool { return v.Get(RestoreKey) != nil }

// FromUnconfirmedRestore reports whether an object came with such a backup.
func (v *View) FromUnconfirmedRestore(key Key) bool {
	restore := v.Get(RestoreKey)
	if restore == nil {
		return false
	}
	o := v.Get(key)
	return o != nil && o.Created < restore.Modified
}

// LastRestoreKey holds a Restore. A recovery from a server's own log writes none, and neither does v0.10.0.
var LastRestoreKey = Key{Resource: RestoreKey.Resource, Name: "last"}

// Restore describes the latest restore of a backup. Its JSON is a stored format.
type Restore struct {
	Version int `json:"version"`
	// Epoch is the restore epoch that it has begun at Time.
	Epoch uint64    `json:"epoch"`
	Time  time.Time `json:"time"`
	// Saved is the time of the backup.
	Saved time.Time `json:"saved"`
	// RehearsalOf is the ID of the backup's cluster, if the restore has made another cluster for a test.
	RehearsalOf string `json:"rehearsalOf,omitempty"`
}

// LastRestore returns the zero value if none is recorded.
func (v *View) LastRestore() (r Restore) {
	if o := v.Get(LastRestoreKey); o != nil {
		_ = json.Unmarshal(o.Data, &r) // only a restore writes it, and later versions only add fields
	}
	return r
}

// IsRehearsal reports whether the cluster is a test restore. That is never confirmed, and reaches nothing outside itself.
func (v *View) IsRehearsal() bool { return v.LastRestore().RehearsalOf != "" }

// HoldsJobs reports whether CronJobs and the backup's Jobs must wait, because the original may have done their work.
func (v *View) HoldsJobs() bool {
	if !v.RestoreUnconfirmed() {
		return false
	}
	last := v.LastRestore()
	isOfThisEpoch := last.Version > 0 && last.Epoch == v.Epoch()
	return isOfThisEpoch || last.RehearsalOf != ""
}

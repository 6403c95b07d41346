package fsm

// RestoreKey exists from the restore of a backup until an administrator confirms it.
//
// Invariant: while it exists, the cluster leaves alone what it shares with its original, such as
// backup targets, volumes and VIPs. It may be a test copy, and the original may still run.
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

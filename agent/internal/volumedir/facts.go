package volumedir

import "time"

// Found is what a directory says about itself.
type Found struct {
	ID ID
	// Stamp is nil unless it has one of this volume.
	Stamp *Record
	// Foreign says that it has another volume's stamp, because that volume's files were copied into it.
	Foreign  bool
	Modified time.Time
	// Empty ignores lost+found.
	Empty bool
}

// HasOwnStamp reports whether the stamp was made for this directory, and did not come with a copy.
func (f Found) HasOwnStamp() bool { return f.Stamp != nil && f.Stamp.ID.Matches(f.ID) }

// IsSuperseded reports whether this is an original whose copy has become the volume, or a copy of such an original.
func (f Found) IsSuperseded() bool { return f.Stamp != nil && f.Stamp.Superseded }

func (f Found) hasSeal(r Record) bool { return f.Modified.Equal(r.seal()) }

// Facts are all that is known about a volume and the directory at its path.
type Facts struct {
	// Record is the cluster's. It is nil for a volume that is new, has moved here, or is from an earlier release.
	Record *Record
	// Found is nil if the path has no directory.
	Found *Found
	// Accepted is an operator's consent to the directory as it is.
	Accepted bool
	// Claimed says that a pod has a mount of the volume, or is about to get one.
	Claimed bool
	// InUse says that a pod has this directory mounted, and OtherInUse that a pod has another one.
	InUse, OtherInUse bool
	// OtherKept says that a pod had another directory since the boot, which the agent has kept mounted.
	OtherKept bool
	// Marked says that an agent has seen a directory take this path while a pod used another one.
	Marked bool
	// DiskLost says that the disk which last had the node's volumes is not mounted.
	DiskLost bool
}

// Verdict says what the directory at a volume's path is.
type Verdict string

// Pods may use the directory.
const (
	// Recorded is the directory that pods last used.
	Recorded Verdict = "recorded"
	// Copied is a copy that began after the last use had ended.
	Copied Verdict = "copied"
	// Adopted has an operator's consent, or belongs to a volume without a record.
	Adopted Verdict = "adopted"
)

// Pods must wait.
const (
	// Absent means that there is no directory.
	Absent Verdict = "absent"
	// Bare is an empty directory that is not the volume, such as a mount point.
	Bare Verdict = "bare"
	// Outdated may lack writes: it is a hidden original, an early copy, or a copy without proof.
	Outdated Verdict = "outdated"
	// Replaced has taken the path of a directory that a pod used.
	Replaced Verdict = "replaced"
)

// Usable reports whether pods may start.
func (v Verdict) Usable() bool { return v == Recorded || v == Copied || v == Adopted }

// Latest returns the newer of the record and the stamp, or nil. Without a record, only the directory's own
// stamp counts.
func (f Facts) Latest() *Record {
	switch {
	case f.Found == nil || f.Found.Stamp == nil:
		return f.Record
	case f.Record == nil && f.Found.HasOwnStamp():
		return f.Found.Stamp
	case f.Record != nil && f.Record.before(*f.Found.Stamp):
		return f.Found.Stamp
	}
	return f.Record
}

// Verdict judges the directory. The first rule that applies decides.
func (f Facts) Verdict() Verdict {
	switch {
	case f.Found == nil:
		return Absent
	case f.OtherInUse:
		return Replaced // not even an operator may start a second writer on another directory
	case f.Accepted:
		return Adopted
	case f.Record == nil:
		return f.verdictWithoutRecord()
	case f.isLatest() && !f.OtherKept:
		return Recorded
	case f.Found.hasSeal(*f.Latest()):
		return Copied
	case f.OtherKept:
		return Replaced
	}
	return f.refusal()
}

// verdictWithoutRecord takes the directory for the volume, unless there is evidence against it.
func (f Facts) verdictWithoutRecord() Verdict {
	switch {
	case f.Marked || f.OtherKept:
		return Replaced
	case f.Found.IsSuperseded(), f.DiskLost && !f.InUse:
		return f.refusal()
	case f.Found.HasOwnStamp():
		return Recorded // the servers could not store the record yet
	}
	return Adopted
}

func (f Facts) refusal() Verdict {
	if f.Found.Empty {
		return Bare
	}
	return Outdated
}

// isLatest reports whether the directory is the recorded one, and not an earlier clone of it.
func (f Facts) isLatest() bool {
	id := f.Latest().ID
	if f.InUse { // a pod's mount leads to no clone, and a migration may give a running disk another serial number
		id.Hardware = ""
		return id.Matches(f.Found.ID)
	}
	if !id.Matches(f.Found.ID) {
		return false
	}
	return f.Found.Foreign || !f.lacksStamp() // a clone has no stamp of another volume
}

// lacksStamp reports whether the directory should have a later stamp than it has.
func (f Facts) lacksStamp() bool {
	latest := f.Latest()
	return latest.Stamped && (f.Found.Stamp == nil || f.Found.Stamp.before(*latest))
}

// Step is what a usable directory needs.
type Step string

const (
	// Keep changes nothing.
	Keep Step = "keep"
	// Begin makes a new record, which outdates all other directories.
	Begin Step = "begin"
	// End records that no pod uses the directory, and seals it.
	End Step = "end"
	// Reseal renews a seal that a power cut or an operator's change has removed.
	Reseal Step = "reseal"
)

// Step plans the next step for a directory whose verdict is usable. starts says that a pod is about to start.
func (f Facts) Step(starts bool) Step {
	latest := f.Latest()
	if f.Verdict() != Recorded || f.lacksStamp() || !latest.ID.Matches(f.Found.ID) {
		return Begin
	}
	sealed := f.Found.hasSeal(*latest)
	switch {
	case starts && !f.Claimed:
		return Begin
	case f.Claimed && (latest.Ended || sealed):
		return Begin // a copy of a directory in use must not have a valid seal
	case f.Claimed:
		return Keep
	case !latest.Ended:
		return End
	case !sealed:
		return Reseal
	}
	return Keep
}

// nextUse returns the Since of a use that begins now.
func (f Facts) nextUse(now time.Time) int64 {
	since := max(now.UnixNano(), 1)
	for _, earlier := range []*Record{f.Record, f.Found.Stamp} {
		if earlier != nil {
			since = max(since, earlier.Since+1)
		}
	}
	return since
}

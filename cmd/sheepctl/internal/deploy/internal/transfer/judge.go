package transfer

import (
	"context"
	"errors"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// CheckVolumes believes only the directory on the new machine.
func (x *Transfer) CheckVolumes(ctx context.Context) (results []Result, err error) {
	volumes, err := x.Volumes(ctx)
	if err != nil || len(volumes) == 0 {
		return nil, err
	}
	fills, errFills := x.Fills(ctx)
	present, errPresent := Arrived(ctx, volumes)
	if err := errors.Join(errFills, errPresent); err != nil {
		return nil, err
	}
	for _, v := range volumes {
		r := x.judgeVolume(v, present[v.Name], fills[v.Name])
		if choice := x.Of(v.Claim).Later; choice != nil && r.Verdict != VerdictProved && !isFilling(fills[v.Name]) {
			r = NewResult(r.Subject, VerdictLost, "waits for your choice, because %s", choice)
			wait := volumemove.Wait{Reason: volumemove.WaitChoice, Choice: choice}
			if err := x.Mark(ctx, v.Name, wait.Begin(v.PersistentVolume)); err != nil {
				return nil, err
			}
		}
		x.Of(v.Claim).Unfilled = r.Verdict != VerdictProved
		results = append(results, r)
	}
	return results, nil
}

func (x *Transfer) judgeVolume(v LocalVolume, present bool, fill volumebackup.Restore) Result {
	node, subject := v.Node(), v.String()
	outcome := x.Of(v.Claim)
	b := outcome.backup
	saved := b != nil
	switch {
	case resource.NodeOfVolume(v.PersistentVolume) != node:
		return NewResult(subject, VerdictLost, "is bound to node %s, and not to node %s", resource.NodeOfVolume(v.PersistentVolume), node)
	case present && handover.VolumeStateOf(v.Annotations) == handover.VolumeDiverged:
		return NewResult(subject, VerdictAwaited, "is refused by node %s: %s", node, v.Annotations[handover.AnnotationVolumeProblem])
	case present && saved && fill.Volume != "":
		return NewResult(subject, VerdictProved, "is restored on node %s: %s", node, DescribeBackup(fill.Backup, time.Now()))
	case present && fill.Volume != "": // by an earlier command, so it may have newer data
		return NewResult(subject, VerdictProved, "has its directory on node %s, which was filled earlier from the backup of %s", node, fill.Backup.Time.UTC().Format(time.RFC3339))
	case present:
		return NewResult(subject, VerdictProved, "has its directory on node %s", node)
	case outcome.Refused != nil:
		return NewResult(subject, VerdictFailed, "is not restored: %v", outcome.Refused)
	case fill.Error != "" && fill.Failures >= outcome.failures+2:
		return NewResult(subject, VerdictFailed, "is not restored, and node %s keeps trying: %s", node, fill.Error)
	case fill.Error != "":
		return NewResult(subject, VerdictAwaited, "is not restored yet on node %s: %s", node, fill.Error)
	case outcome.Undecided != nil:
		set := outcome.Undecided
		return NewResult(subject, VerdictLost, AwaitsChoice, set, set.Choice(v.Owner.Name, ""))
	case saved && b.Dump:
		return NewResult(subject, VerdictLost, "has only a dump (%s). Get it with `sheepctl backup restore-volume %s --at %.8s --into %s-dump`, "+
			"accept an empty volume with `sheepctl volume accept %[2]s`, and load the dump", DescribeBackup(*b, time.Now()), v.Claim, b.Snapshot, b.Claim)
	case saved:
		r := NewResult(subject, VerdictAwaited, "is being restored on node %s: %s of %s", node, humanize.IBytes(uint64(fill.Progress.Bytes)), humanize.IBytes(uint64(b.Bytes)))
		r.Progress = fill.Progress.Bytes
		return r
	}
	place := "local-volumes/" + v.Name + " on node " + node
	if v.Heir != nil {
		place = v.Heir.Host.Label + ":" + VolumeDirOn(v.Heir) + "/" + v.Name
	}
	if v.Claim != "" { // the agent does not know when a copy is complete
		place += " and run `sheepctl volume accept " + v.Claim + "`"
	}
	otherwise := "accept an empty volume with `sheepctl volume accept " + v.Claim + "`"
	if v.Claim == "" {
		otherwise = "delete the PersistentVolume"
	}
	if offer := outcome.offer; offer != "" {
		return NewResult(subject, VerdictLost, "has no backup yet. %s. Otherwise put its data into %s, or %s", offer, place, otherwise)
	}
	return NewResult(subject, VerdictLost, "has no backup. Put its data into %s, or %s", place, otherwise)
}

package claimdata

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/shepherd-project/shepherd/api/volumemove"
)

// maxNamed limits the candidates in a message.
const maxNamed = 20

// diskPrefix begins the mention of a disk that is not mounted.
const diskPrefix = "a disk that node "

// These divide an advice. A waiting volume stores it, and a repeated restore reads its choices again.
const (
	listPrefix    = "newer data than its backup may be in "
	listSeparator = ", or in "
	backupPrefix  = ". For the backup, "
)

// AwaitsDisk reports whether an advice says to mount a disk, and to repeat the restore.
func AwaitsDisk(advice string) bool { return strings.Contains(advice, diskPrefix) }

// Waiting is a claim whose pods wait.
type Waiting struct {
	// Claim is NAMESPACE/NAME, and On the volume that it has meanwhile.
	Claim string
	On    volumemove.Place
	// Replicated says that its class is that.
	Replicated bool
	// Measure returns the bytes in a local volume, or 0 if they are unknown. It may be nil.
	Measure func(volumemove.Place) int64
}

// Summary names the candidates for a plan. The commands depend on the volume on which the pods will wait.
func (l Location) Summary(measure func(volumemove.Place) int64) string {
	return l.list(Waiting{Measure: measure})
}

func (l Location) list(w Waiting) string {
	choices := slices.Concat(l.choices(w), l.Vanished)
	if len(choices) == 0 {
		return "an earlier restore has doubted its backup, although no other data can be seen now"
	}
	return listPrefix + strings.Join(choices, listSeparator)
}

func (l Location) choices(w Waiting) (choices []string) {
	for _, node := range slices.Sorted(maps.Keys(l.Unmounted)) {
		choices = append(choices, diskPrefix+fmt.Sprintf("%s lacks (%s; then repeat the restore)", node, l.Unmounted[node]))
	}
	for _, d := range l.Candidates[:min(len(l.Candidates), maxNamed)] {
		if l.Unmounted[d.Node] == "" {
			choices = append(choices, w.describe(d))
		}
	}
	if more := len(l.Candidates) - maxNamed; more > 0 {
		choices = append(choices, fmt.Sprintf("%d more directories", more))
	}
	return choices
}

// Advice names the candidates, and says how to choose.
func (l Location) Advice(w Waiting) string {
	restore := "run `sheepctl backup restore-volume " + w.Claim + "`"
	isOwn := func(d volumemove.Directory) bool { return d.Place == w.On && !d.Erased }
	if w.Replicated || slices.ContainsFunc(l.Candidates, isOwn) { // so the volume cannot be filled in place
		restore = "scale its workload to 0, and run `sheepctl backup restore-volume " + w.Claim + " --replace`"
	}
	return l.list(w) + backupPrefix + restore
}

func (w Waiting) describe(d volumemove.Directory) string {
	switch {
	case d.Volume == "":
		return "local-volumes on node " + d.Node + " (list that machine too, and repeat the restore)"
	case d.Erased && d.Node == "":
		return fmt.Sprintf("%s, which cannot be seen (list its machines, mount their disks, and repeat the restore)", d.Place)
	case d.Erased && w.Claim == "":
		return fmt.Sprintf("%s, which cannot be seen", d.Place)
	case d.Erased:
		return fmt.Sprintf("%s, which cannot be seen (to take it when that node is back, run `%s`)",
			d.Place, volumemove.AdoptCommand(w.On.Volume, d.Place))
	}
	facts := w.describeSize(d) + ", " + d.DescribeUse()
	if d.Left != nil {
		facts += ", which the claim has left"
	}
	if w.Claim == "" {
		return fmt.Sprintf("%s (%s)", d.Where(), facts)
	}
	taking := d.DescribeTaking(w.Claim, w.On.Volume, d.Place == w.On)
	if d.InUse && d.Claim == "" { // an agent that writes no label would start a second pod on it
		taking = "run `sheepctl cluster confirm-restore`, wait until its pod has ended, and " + taking
	}
	return fmt.Sprintf("%s (%s; to take it, %s)", d.Where(), facts, taking)
}

func (w Waiting) describeSize(d volumemove.Directory) string {
	if d.Replica != nil && d.Replica.Size > 0 {
		return "a capacity of " + humanize.IBytes(uint64(d.Replica.Size))
	}
	if d.Node != "" && w.Measure != nil {
		if bytes := w.Measure(d.Place); bytes > 0 {
			return humanize.IBytes(uint64(bytes))
		}
	}
	return "empty or not measured"
}

// DescribeUnused returns a warning that names the copies which stay unused, or "".
func (l Location) DescribeUnused(claim string) string {
	var places []string
	for _, d := range l.Unused[:min(len(l.Unused), maxNamed)] {
		places = append(places, d.Where()+" ("+d.DescribeUse()+")")
	}
	if len(places) == 0 {
		return ""
	}
	return fmt.Sprintf("other data with the name of claim %s stays unused in %s", claim, strings.Join(places, ", and in "))
}

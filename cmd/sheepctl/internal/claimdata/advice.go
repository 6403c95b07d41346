package claimdata

import (
	"fmt"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/volumemove"
)

// maxNamed limits the candidates in a message.
const maxNamed = 20

// Advice names the candidates, and says how to choose. claim is NAMESPACE/NAME, and volume the one on which it waits.
func (l Location) Advice(claim, volume string) string {
	var choices []string
	for _, d := range l.Candidates[:min(len(l.Candidates), maxNamed)] {
		choices = append(choices, describe(d, claim, volume))
	}
	if more := len(l.Candidates) - len(choices); more > 0 {
		choices = append(choices, fmt.Sprintf("%d more directories", more))
	}
	restore := "run `sheepctl backup restore-volume " + claim + "`"
	isOwn := func(d volumemove.Directory) bool { return d.Volume == volume && d.Left != nil }
	if slices.ContainsFunc(l.Candidates, isOwn) { // so the volume cannot be filled in place
		restore = "scale its workload to 0, and run `sheepctl backup restore-volume " + claim + " --replace`"
	}
	return "newer data than its backup may be in " + strings.Join(choices, ", or in ") + ". For the backup, " + restore
}

func describe(d volumemove.Directory, claim, volume string) string {
	accept := "`sheepctl volume accept " + claim + " --yes`"
	switch {
	case d.Volume == "":
		return "local-volumes on node " + d.Node + " (list that machine too, and repeat the restore)"
	case d.Node == "":
		return fmt.Sprintf("%s (copy its files into local-volumes/%s, and run %s)", d.Place, volume, accept)
	case d.Left != nil && d.Volume == volume:
		return fmt.Sprintf("%s, which the claim has left (to take it, run %s)", d.Place, accept)
	case d.Left != nil:
		return fmt.Sprintf("%s, which the claim has left (to take it, run `%s`, and then %s)",
			d.Place, volumemove.AdoptCommand(volume, d.Place), accept)
	}
	return fmt.Sprintf("%s (to take it, run `%s`)", d.Place, volumemove.AdoptCommand(volume, d.Place))
}

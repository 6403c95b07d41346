package claimdata

import (
	"regexp"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

func TestTableBeginsWithTheLastUsedCopy(t *testing.T) {
	var l Location
	add := func(node string, inUse bool, uses ...volumemove.Use) {
		l.Candidates = append(l.Candidates, volumemove.Directory{Node: node, Volume: "pvc-" + node, InUse: inUse, Uses: uses})
	}
	for range volumemove.MaxNamed {
		add("unknown", false)
	}
	add("earlier", false, volumemove.Use{To: time.Unix(1000, 0)})
	add("later", false, volumemove.Use{To: time.Unix(2000, 0)})
	add("running", true)
	want := regexp.MustCompile(`LAST USE\n.* running .*\n.* later .*\n.* earlier .*\n.* unknown `)
	if table := l.Summary(nil); !want.MatchString(table) {
		t.Errorf("the rows are not in the order of their last use:\n%s", table)
	}
}

//go:build linux

package outages

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// The original of a move is newer than the backup. Its disk is not mounted when the move's target is replaced.
//
//gate:slow
func TestReplacementWaitsForAMissingDisk(t *testing.T) {
	testenv.Root(t)
	inLab(t, func(l *lab) {
		p := &dataPair{lab: l, replicas: 1, class: "local", first: dataOperation{needsBackups: true}}
		p.install()
		s := &sequence{operator: &operator{dataPair: p, ctx: l.running}, random: rand.New(rand.NewPCG(1, 0))}
		time.Sleep(20 * time.Second) // the pod writes
		original := s.home()
		s.must(s.moveAway())
		h := s.site.host(original.name)
		h.cutPower()
		original.lacksDisk.Store(true)
		h.boot()
		time.Sleep(time.Minute)
		err := s.loseAndReplace()
		if text := fmt.Sprint(err); !strings.Contains(text, "Node "+original.name+" lacks a disk") {
			s.Errorf("the command does not name the disk: %s", text)
		}
		if s.writes(time.Minute) {
			s.Error("the pod runs on its backup")
		}
	})
}

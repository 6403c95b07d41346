//go:build linux

package outages

import (
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// The backup's volume is on a worker that has rebooted and is not listed, and a listed one has the newer rows.
//
//gate:slow
func TestNoPodStartsBeforeTheCopiesAreCompared(t *testing.T) {
	withDatabase(t, func(s *sequence) {
		old := s.site.host(s.home().name)
		s.loseServer()
		old.cutPower()
		s.must(s.restoreState(s.site.addHost("", layout.Agent).name))
		time.Sleep(10 * time.Second)
		rows := s.seen()

		s.loseServer()
		options := s.options("restore")
		old.boot()
		time.Sleep(5 * time.Second)
		s.every(50*time.Millisecond, func() {
			if pods := s.machine(old.name).Processes(); len(pods) > 0 {
				s.complained.Do(func() { s.Errorf("the unlisted worker has started %s on the older rows", pods[0].Name) })
			}
		})
		err := s.restoreOnto(options, s.savedState(), false)
		s.wantError(err, "your choice")
		if !strings.HasPrefix(s.seen(), rows) {
			s.Error("the pod has gone on without the newer rows")
		}
	})
}

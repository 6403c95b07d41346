//go:build linux

package outages

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// afterInterruptedRehearsal runs a test once a rehearsal has filled its volume, and was interrupted.
func afterInterruptedRehearsal(t *testing.T, test func(s *sequence, spareWorker string)) {
	testenv.Root(t)
	inLab(t, func(l *lab) {
		p := &dataPair{lab: l, replicas: 1, class: "local", first: dataOperation{needsBackups: true}}
		p.install()
		rehearsing, interrupt := context.WithCancel(l.running)
		defer interrupt()
		s := &sequence{operator: &operator{dataPair: p, ctx: rehearsing}, random: rand.New(rand.NewPCG(1, 0))}
		options := s.options("restore")
		options.Out = io.MultiWriter(options.Out, trigger{text: "is restored on node", fire: interrupt})
		err := s.restoreOntoNewSpare(options)
		if err == nil || rehearsing.Err() == nil {
			s.Fatalf("the rehearsal was not interrupted, and returned %v", err)
		}
		isOfRehearsal := func(row string) bool { return strings.HasPrefix(row, rehearsalRow) }
		l.await("the spare's pod has written", func() bool { return slices.ContainsFunc(p.rows.existing(), isOfRehearsal) })
		s.ctx = l.running
		test(s, s.spare[1].name)
	})
}

// trigger fires while a command prints a text, so the command cannot take its next step first.
type trigger struct {
	text string
	fire func()
}

func (t trigger) Write(line []byte) (int, error) {
	if strings.Contains(string(line), t.text) {
		t.fire()
	}
	return len(line), nil
}

func (s *sequence) restoreWith(confirm bool, workers ...string) error {
	options := s.options("restore")
	options.Workers = workers
	return s.restoreOnto(options, s.savedState(), confirm)
}

// ageRehearsal moves the beginning of the unfinished restore into the past.
func (s *sequence) ageRehearsal(age time.Duration) {
	path := s.site.host(s.firstServer()).path(restoreMarker)
	marker, err := os.ReadFile(path)
	s.must(err)
	began := fmt.Appendf(nil, `"began":%q`, time.Now().Add(-age).Format(time.RFC3339))
	s.must(os.WriteFile(path, regexp.MustCompile(`"began":"[^"]*"`).ReplaceAll(marker, began), 0o600))
}

//gate:slow
func TestRestoreDoesNotContinueARehearsal(t *testing.T) {
	afterInterruptedRehearsal(t, func(s *sequence, spareWorker string) {
		s.must(s.backUp())
		s.turnToSpare()
		wantRefusal := func(err error, reason string) {
			if !strings.Contains(fmt.Sprint(err), "may be a test, and "+reason) {
				s.Errorf("got %v, want the reason %q", err, reason)
			}
		}
		wantRefusal(s.restoreWith(true, spareWorker), "the original cluster has made a backup")
		wantRefusal(s.restoreWith(false, s.workers()...), "this run adds the worker")
		wantRefusal(s.restoreWith(false, spareWorker), "the original cluster has made a backup")
		s.ageRehearsal(2 * time.Hour)
		wantRefusal(s.restoreWith(true, spareWorker), "this run would confirm it")

		s.finishRestore()
		s.judgeRestore(s.repeatRestore())
	})
}

//gate:slow
func TestRestoreOntoBlankMachinesContinues(t *testing.T) {
	for name, c := range map[string]struct{ confirms, isLate bool }{
		"the same command":      {},
		"with --confirm":        {confirms: true},
		"after confirm-restore": {confirms: true, isLate: true},
	} {
		t.Run(name, func(t *testing.T) {
			afterInterruptedRehearsal(t, func(s *sequence, spareWorker string) {
				s.turnToSpare()
				if c.isLate {
					s.ageRehearsal(2 * time.Hour)
					s.must(s.site.host(s.firstServer()).confirm(s.ctx))
				}
				s.must(s.restoreWith(c.confirms, spareWorker))
				if !strings.Contains(s.printed.String(), "the interrupted restore is complete") {
					s.Error("the restore has started over")
				}
			})
		})
	}
}

//gate:slow
func TestRestoreContinuesWithAWorkerThatItHasAdded(t *testing.T) {
	afterInterruptedRehearsal(t, func(s *sequence, spareWorker string) {
		s.turnToSpare()
		path := s.site.host(s.firstServer()).path(restoreMarker)
		marker, err := os.ReadFile(path)
		s.must(err)
		blank := s.site.addHost("", layout.Agent).name
		s.must(s.restoreWith(false, spareWorker, blank))

		s.must(os.WriteFile(path, marker, 0o600)) // as if that run had failed at its end
		s.must(s.restoreWith(false, spareWorker, blank))
	})
}

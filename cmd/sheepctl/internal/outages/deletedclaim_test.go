//go:build linux

package outages

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// The deletion warns, a finding fails, and its remedy keeps all rows.
//
//gate:slow
func TestDeletedClaimOfARunningPod(t *testing.T) {
	testenv.Root(t)
	for _, class := range []string{"local", replica.Class} {
		t.Run(class, func(t *testing.T) {
			inLab(t, func(l *lab) {
				p := &dataPair{lab: l, replicas: 1, class: class}
				p.install()
				s := &sequence{operator: &operator{dataPair: p, ctx: l.running}, random: rand.New(rand.NewPCG(1, 0))}
				s.rescueDeletedClaim()
			})
		})
	}
}

func (s *sequence) rescueDeletedClaim() {
	result := s.api.CoreV1().RESTClient().Delete().Namespace(dataNamespace).Resource("persistentvolumeclaims").Name(s.claim()).Do(s.ctx)
	s.must(result.Error())
	if warnings := result.Warnings(); len(warnings) != 1 || !strings.Contains(warnings[0].Text, "is erased") {
		s.Errorf("the deletion has the warnings %v", warnings)
	}
	time.Sleep(time.Minute)
	isDeleted := func(f findings.Finding) bool {
		return strings.HasSuffix(f.Key, ":deleted") && f.Status == findings.Failed
	}
	all := s.findings()
	i := slices.IndexFunc(all, isDeleted)
	if i < 0 {
		s.Fatalf("no finding has failed:\n%s", describeFindings(all))
	}
	rows, commands := s.seen(), quoted.FindAllStringSubmatch(all[i].Remedy, -1)
	s.must(s.typeCommand(commands[0][1]))
	s.must(s.whileStopped(func() error {
		s.must(s.until("the claim is gone", s.claimIsGone))
		return s.typeCommand(commands[1][1])
	}))
	if !s.writes(time.Minute) || !strings.HasPrefix(s.seen(), rows) || slices.ContainsFunc(s.findings(), isDeleted) {
		s.fail("the remedy has not kept the rows")
	}
}

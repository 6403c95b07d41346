package volumes

import (
	"context"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/looptest"
	"github.com/shepherd-project/shepherd/fsm"
)

// otherMethods lets those of a looptest.Server go first.
type otherMethods struct{ Consensus }

type leadingNode struct {
	otherMethods
	*looptest.Server
}

// faultySite is a site with a claim that is due, on the server's store.
func faultySite(t *testing.T, server *looptest.Server) *site {
	runner, err := loop.NewRunner(hclog.NewNullLogger(), server.Registry)
	s := newSite(t, server.Store)
	s.must(err)
	s.cfg.Runner = runner
	s.cfg.Node = leadingNode{otherMethods{s}, server}
	s.addClaim("data", "a")
	return s
}

// beganBackup reports whether the claim has a repository.
func (s *site) beganBackup() bool {
	w, err := s.world()
	s.must(err)
	claims, err := w.claims()
	s.must(err)
	return claims[0].record.Repository.Path != ""
}

func TestLeaderSurvivesFaultsOfAStep(t *testing.T) {
	looptest.Run(t, "volume backups", func(t *testing.T, server *looptest.Server) looptest.Work {
		s := faultySite(t, server)
		cfg := s.cfg
		cfg.Schedule = func(view *fsm.View) (Schedule, error) {
			server.Fault()
			return s.cfg.Schedule(view)
		}
		return looptest.Work{Run: New(cfg).Run, Done: s.beganBackup}
	})
}

func TestLeaderSurvivesFaultsOfTheShare(t *testing.T) {
	looptest.Run(t, "volume backups", func(t *testing.T, server *looptest.Server) looptest.Work {
		s := faultySite(t, server)
		s.dir.Admit = func(context.Context, int64) error {
			server.Fault()
			return nil
		}
		s.schedule.Store = s.dir
		return looptest.Work{Run: s.Run, Done: s.beganBackup}
	})
}

func TestOnlyAHealthyNodeGetsABackupTask(t *testing.T) {
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
	for want, fault := range map[string]corev1.NodeCondition{
		"node a is down":   {Type: wire.ConditionUnreachable, Status: corev1.ConditionTrue},
		"node a is frozen": {Type: wire.ConditionAvoided, Status: corev1.ConditionTrue, Reason: wire.ReasonSilent},
		"node a is silent": {Type: wire.ConditionAvoided, Status: corev1.ConditionFalse, Reason: wire.ReasonSilent},
	} {
		inSite(t, func(s *site) {
			node := &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready, fault}}}
			node.Name = "a"
			s.put("nodes", node)
			s.addClaim("data", "a")
			s.backUpNow()
			s.wantTask("a")
			s.wantError("data", want)
			s.setNode("a", corev1.ConditionTrue)
			s.pass(2 * time.Second)
			s.wantTask("a", "data")
		})
	}
}

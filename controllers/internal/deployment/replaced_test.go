package deployment

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func TestLastWorkingRevisionIsMarked(t *testing.T) { wantV2Marked(t, "v2", "bad", "worse") }

func TestAnUndoneRevisionIsNotMarked(t *testing.T) { wantV2Marked(t, "v2", "v3", "v2") }

func TestAPowerCutIsNoCrash(t *testing.T) {
	var c corev1.ContainerStatus
	c.LastTerminationState.Terminated = &corev1.ContainerStateTerminated{ExitCode: 137, Reason: "ContainerStatusUnknown"}
	if new(rollout).justCrashed(c) {
		t.Error("a container that was lost with its machine counts as crashed")
	}
}

func wantV2Marked(t *testing.T, images ...string) {
	withHistory := func(d *appsv1.Deployment) { d.Spec.RevisionHistoryLimit = new(int32(10)) }
	forEachStrategy(t, withHistory, func(r *rollbackTest) {
		for _, image := range images {
			r.apply(plantest.WithImage(image))
			r.run(40)
		}
		marked := ""
		for _, set := range plantest.All[*appsv1.ReplicaSet](r.c, res.ReplicaSets, "default") {
			if set.Annotations[wire.AnnotationLastGood] != "" {
				marked += set.Spec.Template.Spec.Containers[0].Image
			}
		}
		if marked != "v2" {
			r.Errorf("marked %q, want v2", marked)
		}
	})
}

package deployment

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func withMinReady(d *appsv1.Deployment) {
	withRollback(d)
	d.Spec.MinReadySeconds = 20
}

func (r *rollbackTest) eachPod(image string, do func(*rollbackTest, *corev1.Pod)) {
	for _, pod := range r.c.ActivePods("default") {
		if ofImage(image)(pod) {
			do(r, pod)
		}
	}
}

func (r *rollbackTest) failProbe(pod *corev1.Pod) { r.c.SetReady(pod.Name, corev1.ConditionFalse) }

func (r *rollbackTest) crash(pod *corev1.Pod) {
	r.failProbe(pod)
	plantest.Edit(r.c, pod, func(pod *corev1.Pod) {
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", RestartCount: 1}}
	})
}

func TestRepeatedStartsAreNoProgress(t *testing.T) {
	for name, fail := range map[string]func(*rollbackTest, *corev1.Pod){
		"it crashes":      (*rollbackTest).crash,
		"its probe flaps": (*rollbackTest).failProbe,
		"it is evicted":   func(r *rollbackTest, pod *corev1.Pod) { r.c.EndPod(pod, 137) },
	} {
		t.Run(name, func(t *testing.T) {
			forEachStrategy(t, withMinReady, func(r *rollbackTest) {
				flap := func(seconds int) {
					for range seconds / 10 {
						r.run(10)
						r.eachPod("v2", fail)
					}
				}
				for attempt := range 2 {
					r.apply(plantest.WithImage("v2"))
					flap(60)
					r.want("v2", "", reasonSetUpdated, attempt)
					flap(20)
					r.want("v2", "", reasonTimedOut, attempt+1)
					flap(300)
					r.want("v2", "v1", reasonTimedOut, attempt+1)
					r.apply(plantest.WithImage("v1"))
					r.run(10)
				}
			})
		})
	}
}

func TestPodThatRecoversBeforeTheDeadlineGetsItsTime(t *testing.T) {
	forEachStrategy(t, withMinReady, func(r *rollbackTest) {
		r.apply(plantest.WithImage("bad"))
		r.run(50)
		r.eachPod("bad", (*rollbackTest).crash)
		delete(r.broken, "bad")
		r.run(120)
		r.want("bad", "bad", reasonSetAvailable, 0)
		for _, set := range plantest.All[*appsv1.ReplicaSet](r.c, res.ReplicaSets, "default") {
			if note, ok := set.Annotations[furthestAnnotation]; ok {
				r.Errorf("%s keeps the note %q", set.Name, note)
			}
		}
	})
}

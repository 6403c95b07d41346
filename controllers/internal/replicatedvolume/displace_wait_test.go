package replicatedvolume

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// displacement has a database that has lost the node a, and needs the place of a web pod on b. The node c is
// cordoned at first, so the web pod fits nowhere else.
type displacement struct {
	*site
	web    *appsv1.Deployment
	victim *corev1.Pod
}

func withDisplacement(t *testing.T, test func(*displacement)) {
	database := func(pod *corev1.Pod) { requestPercent(&pod.Spec, 45) }
	withVolume(t, database, func(_ *testing.T, s *site) {
		d := &displacement{site: s, web: plantest.Deployment("web", 1)}
		requestPercent(&d.web.Spec.Template.Spec, 60)
		s.cordon("c", true)
		plantest.Create(s.Cluster, d.web)
		s.settleDeployments()
		d.victim = s.Pods(d.web.Namespace)[1]
		s.RunPod(d.victim)
		s.lose("a")
		s.agent(claimBy("b"))
		s.addPod(database)
		test(d)
	})
}

// rollOut begins a rollout whose new pod never starts.
func (d *displacement) rollOut() {
	plantest.Edit(d.Cluster, d.web, func(web *appsv1.Deployment) { requestPercent(&web.Spec.Template.Spec, 1) })
	d.settleDeployments()
}

func (d *displacement) allow(allowed bool) {
	d.cordon("c", !allowed)
	d.settleDeployments()
}

// startSuccessor runs the container of the pod on c, which never becomes ready.
func (d *displacement) startSuccessor() {
	for _, pod := range d.Pods(d.web.Namespace) {
		if pod.Spec.NodeName == "c" {
			plantest.Edit(d.Cluster, pod, func(pod *corev1.Pod) {
				running := &corev1.ContainerStateRunning{StartedAt: metav1.Now()}
				pod.Status.ContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Running: running}}}
			})
		}
	}
}

// loseLeader lets no controller run for a while.
func (d *displacement) loseLeader(outage time.Duration) {
	<-time.After(outage)
	d.Start = time.Now()
}

func TestDisplacedPodGetsItsWholeWait(t *testing.T) {
	const rollout, successor = 45 * time.Second, 20 * time.Second
	for name, test := range map[string]struct {
		before func(*displacement)
		want   time.Duration
	}{
		"the database was pending for long": {want: rollout, before: func(d *displacement) {
			d.rollOut()
			d.wait(time.Hour)
			d.allow(true)
		}},
		"the rollout begins during the move": {want: rollout, before: func(d *displacement) {
			d.allow(true)
			d.wait(time.Minute)
			d.rollOut()
			d.StopTerminating() // the successor of the canceled move
		}},
		"the displacement was interrupted": {want: rollout, before: func(d *displacement) {
			d.rollOut()
			d.allow(true)
			d.wait(30 * time.Second)
			d.allow(false)
			d.wait(time.Hour)
			d.allow(true)
		}},
		"the rollout had no leader": {want: rollout, before: func(d *displacement) {
			d.rollOut()
			d.allow(true)
			d.loseLeader(time.Minute)
		}},
		"the record of the wait is unreadable": {want: rollout, before: func(d *displacement) {
			d.rollOut()
			d.allow(true)
			d.wait(30 * time.Second)
			plantest.Edit(d.Cluster, d.pod, func(pod *corev1.Pod) {
				for key := range pod.Annotations {
					pod.Annotations[key] = "{"
				}
			})
		}},
		"the cluster time steps": {want: rollout, before: func(d *displacement) {
			d.rollOut()
			d.allow(true)
			d.StepTime(2 * time.Hour)
		}},
		"the successor's image was slow": {want: successor, before: func(d *displacement) {
			d.allow(true)
			d.wait(time.Minute)
			d.startSuccessor()
		}},
		"the successor had no leader": {want: successor, before: func(d *displacement) {
			d.allow(true)
			d.startSuccessor()
			d.loseLeader(time.Minute)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			withDisplacement(t, func(d *displacement) {
				test.before(d)
				stops := func(after time.Duration) bool {
					<-time.After(after)
					d.settleDeployments()
					return plantest.Read(d.Cluster, d.victim).DeletionTimestamp != nil
				}
				got := fmt.Sprint(stops(0), stops(test.want-time.Second), stops(2*time.Second))
				if want := "false false true"; got != want {
					d.T.Errorf("the web pod stops at once, just before %v, and just after: %s, want %s", test.want, got, want)
				}
				d.StopTerminating()
				d.settleDeployments()
				if node := d.placement(); node != "b" || len(d.pod.Annotations) > 0 {
					d.T.Errorf("the database gets %q, and has the annotations %v", node, d.pod.Annotations)
				}
			})
		})
	}
}

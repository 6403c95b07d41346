package controllers

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func hasCause(c *plantest.Cluster, kind string, cause wire.Cause) func() bool {
	return func() bool {
		return slices.ContainsFunc(plantest.All[*corev1.Event](c, res.Events, ""), func(e *corev1.Event) bool {
			return e.InvolvedObject.Kind == kind && e.Annotations[wire.AnnotationCause] == string(cause)
		})
	}
}

func TestWarningsStateTheirCause(t *testing.T) {
	quota := func(c *plantest.Cluster, name corev1.ResourceName) {
		q := plantest.PodQuota(0)
		q.Spec.Hard = corev1.ResourceList{name: apiresource.MustParse("0")}
		plantest.Create(c, q)
	}
	deploy := func(c *plantest.Cluster, changes ...func(*appsv1.Deployment)) {
		d := plantest.Deployment("stuck", 1)
		for _, change := range changes {
			change(d)
		}
		plantest.Create(c, d)
	}
	for name, want := range map[string]struct {
		kind    string
		cause   wire.Cause
		provoke func(*plantest.Cluster)
	}{
		"a quota":     {"ReplicaSet", wire.CauseQuota, func(c *plantest.Cluster) { quota(c, "pods"); deploy(c) }},
		"no requests": {"ReplicaSet", wire.CauseQuotaRequests, func(c *plantest.Cluster) { quota(c, "limits.cpu"); deploy(c) }},
		"a Job": {"Job", wire.CauseQuota, func(c *plantest.Cluster) {
			quota(c, "pods")
			plantest.Create(c, plantest.Job("once", plantest.JobSpec(1, 1)))
		}},
		"a CronJob": {"CronJob", wire.CauseQuota, func(c *plantest.Cluster) {
			quota(c, "count/jobs.batch")
			plantest.Create(c, plantest.CronJob(batchv1.AllowConcurrent))
		}},
		"a StatefulSet's claim": {"StatefulSet", wire.CauseQuota, func(c *plantest.Cluster) {
			quota(c, "persistentvolumeclaims")
			set := plantest.StatefulSet("db", 1)
			claim := corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data"}, Spec: plantest.Claim("data", "local", "1Gi").Spec}
			set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{claim}
			plantest.Create(c, set)
		}},
		"Pod Security": {"ReplicaSet", wire.CausePodSecurity, func(c *plantest.Cluster) {
			plantest.Edit(c, plantest.Namespace("default"), func(n *corev1.Namespace) {
				metav1.SetMetaDataLabel(&n.ObjectMeta, "pod-security.kubernetes.io/enforce", "restricted")
			})
			deploy(c)
		}},
		"an account": {"ReplicaSet", wire.CauseServiceAccount, func(c *plantest.Cluster) {
			checksAccounts := func() bool { return c.Store.View().Get(resource.PodTokensKey) != nil }
			until(c, time.Minute, "the check of service accounts", checksAccounts)
			deploy(c, func(d *appsv1.Deployment) { d.Spec.Template.Spec.ServiceAccountName = "robot" })
		}},
		"a silent webhook": {"ReplicaSet", wire.CauseWebhookFailure, func(c *plantest.Cluster) { silence(c, "CREATE", "pods"); deploy(c) }},
		"a policy": {"ReplicaSet", wire.CauseOther, func(c *plantest.Cluster) {
			require(c, "CREATE", "pods", "'exceeded quota' == ''")
			deploy(c)
		}},
		"no claim": {"Pod", wire.CauseVolume, func(c *plantest.Cluster) { plantest.Create(c, plantest.PodWithClaim("p", "absent")) }},
		"no node": {"Pod", wire.CauseOther, func(c *plantest.Cluster) {
			deploy(c, func(d *appsv1.Deployment) { d.Spec.Template.Spec.NodeSelector = map[string]string{"volume": "x"} })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
				want.provoke(c)
				until(c, 2*time.Minute, "the warning", hasCause(c, want.kind, want.cause))
			})
		})
	}
}

func TestRenewedWarningStatesItsNewCause(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
		quota := plantest.Create(c, plantest.PodQuota(0))
		plantest.Create(c, plantest.Deployment("web", 1))
		until(c, time.Minute, "the first cause", hasCause(c, "ReplicaSet", wire.CauseQuota))
		require(c, "CREATE", "pods", "false")
		plantest.Remove(c, quota)
		until(c, 2*time.Minute, "the second cause", hasCause(c, "ReplicaSet", wire.CauseOther))
	})
}

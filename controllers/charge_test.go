package controllers

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A quota holds for what controllers make as it does for what users make.
func TestQuotasHoldForWhatControllersMake(t *testing.T) {
	quota := func(c *testCluster, name corev1.ResourceName) {
		create(c, &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "q"},
			Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{name: apiresource.MustParse("1")}}})
	}
	claims := func(c *testCluster) int { return len(all[*corev1.PersistentVolumeClaim](c, resClaims, "default")) }
	for _, name := range []corev1.ResourceName{"count/persistentvolumeclaims", "persistentvolumeclaims", "requests.storage",
		"local.storageclass.storage.k8s.io/persistentvolumeclaims", "local.storageclass.storage.k8s.io/requests.storage"} {
		t.Run(string(name)+" of a StatefulSet", func(t *testing.T) {
			bubble(t, func(t *testing.T, c *testCluster) {
				quota(c, name)
				c.settle(planStorage) // makes the class that claims without one get
				set := testStatefulSet("db", 3)
				set.Spec.PodManagementPolicy = "Parallel"
				claim := testClaim("data", "", "1")
				claim.Spec.StorageClassName = nil
				set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*claim}
				create(c, set)
				c.settle(planStatefulSets)
				if claims(c) != 1 || len(c.pods("default")) != 1 || !slices.Contains(c.reasons(), "FailedCreate") {
					t.Errorf("%d claims, %d pods, want 1 of each; events %v", claims(c), len(c.pods("default")), c.reasons())
				}
			})
		})
	}
	t.Run("claims of another class", func(t *testing.T) {
		bubble(t, func(t *testing.T, c *testCluster) {
			q := &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "q"}, Spec: corev1.ResourceQuotaSpec{
				Hard: corev1.ResourceList{"fast.storageclass.storage.k8s.io/requests.storage": apiresource.MustParse("1")}}}
			create(c, q)
			create(c, testClaim("data", localClass, "1Gi"))
			c.settle(planQuotas)
			used := read(c, q).Status.Used["fast.storageclass.storage.k8s.io/requests.storage"]
			if !used.IsZero() {
				t.Errorf("%v is used", &used)
			}
		})
	})
	t.Run("claims of pods", func(t *testing.T) {
		bubble(t, func(t *testing.T, c *testCluster) {
			quota(c, "count/persistentvolumeclaims")
			for _, name := range []string{"a", "b"} {
				pod := testPod(name, nil)
				pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
					VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: testClaim("", localClass, "1Gi").Spec}}}}}
				create(c, pod)
			}
			c.settle(planStorage)
			if claims(c) != 1 || !slices.Contains(c.reasons(), "FailedCreate") {
				t.Errorf("%d claims, want 1; events %v", claims(c), c.reasons())
			}
		})
	})
	t.Run("pods of a Deployment, which says so", func(t *testing.T) {
		bubble(t, func(t *testing.T, c *testCluster) {
			quota(c, corev1.ResourcePods)
			d := create(c, testDeployment("web", 2))
			c.settle(planReplication)
			failure := conditionOf(&read(c, d).Status, appsv1.DeploymentReplicaFailure)
			if failure == nil || failure.Reason != "FailedCreate" || !strings.Contains(failure.Message, "exceeded quota: q") {
				t.Errorf("condition %+v", failure)
			}
			edit(c, d, size(1))
			c.settle(planReplication)
			if failure := conditionOf(&read(c, d).Status, appsv1.DeploymentReplicaFailure); failure != nil {
				t.Errorf("condition %+v, although there are as many pods as wanted", failure)
			}
		})
	})
	t.Run("but not for pods that should have gone", func(t *testing.T) {
		bubble(t, func(t *testing.T, c *testCluster) {
			quota(c, corev1.ResourcePods)
			create(c, testReplicaSet("web", 1))
			c.settle(planReplication)
			remove(c, c.activePods("default")[0], "example.com/backup")
			time.Sleep(2 * time.Second)
			c.settle(planReplication)
			if n := len(c.activePods("default")); n != 1 {
				t.Errorf("%d pods in place of the one that does not go; events %v", n, c.reasons())
			}
		})
	})
	t.Run("Jobs of a CronJob", func(t *testing.T) {
		bubble(t, func(t *testing.T, c *testCluster) {
			quota(c, "count/jobs.batch")
			create(c, testCronJob(batchv1.AllowConcurrent))
			c.everyMinute(3, planCronJobs, planJobs, planCronJobs)
			if len(c.jobs()) != 1 || !slices.Contains(c.reasons(), "FailedCreate") {
				t.Errorf("%d Jobs, want 1; events %v", len(c.jobs()), c.reasons())
			}
		})
	})
}

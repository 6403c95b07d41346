package controllers

import (
	"sync/atomic"
	"testing"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/utils/ptr"
)

// A webhook that fails open goes through these handlers. One of them sleeps until 1 ms after the
// process's start, which is decades away in a synctest bubble.
func init() { utilruntime.ErrorHandlers = nil }

// A silent webhook on everything gets its own pod and endpoints back, and keeps refusing other pods.
func TestReviewLetsAWebhookRecover(t *testing.T) {
	reviewing(t, func(t *testing.T, c *testCluster, _ *atomic.Int32) {
		hook, web := create(c, testDeployment("hook", 1)), create(c, testDeployment("web", 1))
		create(c, testService("hook", intstr.FromInt32(8443)))
		c.until(3*time.Second, "both pods", func() bool { return c.available(hook, 1)() && c.available(web, 1)() })
		create(c, &registration.ValidatingWebhookConfiguration{ObjectMeta: metav1.ObjectMeta{Name: "all"}, Webhooks: []registration.ValidatingWebhook{{
			Name: "all.example.com", AdmissionReviewVersions: []string{"v1"},
			ClientConfig: registration.WebhookClientConfig{Service: &registration.ServiceReference{Namespace: "default", Name: "hook", Port: ptr.To[int32](80)}},
			Rules:        []registration.RuleWithOperations{matching("*", "*/*").ResourceRules[0].RuleWithOperations},
		}}})
		lost := map[string]bool{}
		for _, pod := range c.activePods("default") {
			lost[pod.Name] = true
			remove(c, pod)
		}
		c.until(time.Minute, "the endpoint of a new pod", func() bool {
			for _, slice := range c.slices("hook") {
				for _, e := range slice.Endpoints {
					if *e.Conditions.Ready && !lost[e.TargetRef.Name] {
						return true
					}
				}
			}
			return false
		})
		c.until(time.Minute, "true statuses", func() bool { return c.available(hook, 1)() && read(c, web).Status.AvailableReplicas == 0 })
		if pods := c.activePods("default"); len(pods) != 1 || pods[0].Labels["app"] != "hook" {
			t.Errorf("%d pods, want only the webhook's", len(pods))
		}
	})
}

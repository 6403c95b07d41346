package controllers

import (
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podtemplate"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

func templateWarning(c *plantest.Cluster) (event corev1.Event) {
	for _, e := range plantest.All[*corev1.Event](c, res.Events, "default") {
		if e.Reason == "TemplateNotAdmitted" && e.InvolvedObject.Kind == "Deployment" && e.Type == corev1.EventTypeWarning {
			event = *e
		}
	}
	return event
}

func TestTemplatesOfTheFirstReleaseMakePods(t *testing.T) {
	overhead := corev1.ResourceList{corev1.ResourceCPU: apiresource.MustParse("10m")}
	for _, spec := range []corev1.PodSpec{{RuntimeClassName: ptr.To("runc")}, {Overhead: overhead}, {RuntimeClassName: ptr.To("runc"), Overhead: overhead}} {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			d := plantest.Deployment("web", 1)
			d.Spec.Template.Spec.RuntimeClassName, d.Spec.Template.Spec.Overhead = spec.RuntimeClassName, spec.Overhead
			plantest.Create(c, d)
			c.Settle(deployment.Plan)
			c.Settle(podtemplate.Plan)
			pods := c.ActivePods("default")
			if len(pods) != 1 || templateWarning(c).Count != 0 {
				t.Fatalf("%d pods, warning %q", len(pods), templateWarning(c).Message)
			}
			if got := pods[0].Spec; !ptr.Equal(got.RuntimeClassName, spec.RuntimeClassName) || !apiequality.Semantic.DeepEqual(got.Overhead, spec.Overhead) {
				t.Errorf("class %v, overhead %v", got.RuntimeClassName, got.Overhead)
			}
		})
	}
}

func TestTemplatesAreReportedBeforeAPodIsLost(t *testing.T) {
	class := func() *nodev1.RuntimeClass {
		return &nodev1.RuntimeClass{ObjectMeta: metav1.ObjectMeta{Name: "sandbox"}, Handler: "runc"}
	}
	enforce := func(level string) func(*plantest.Cluster) {
		return func(c *plantest.Cluster) {
			plantest.Edit(c, plantest.Namespace("default"), func(ns *corev1.Namespace) {
				metav1.SetMetaDataLabel(&ns.ObjectMeta, "pod-security.kubernetes.io/enforce", level)
			})
		}
	}
	for cause, policy := range map[string]struct{ forbid, allow func(*plantest.Cluster) }{
		"PodSecurity":  {enforce("restricted"), enforce("privileged")},
		"RuntimeClass": {func(c *plantest.Cluster) { plantest.Remove(c, class()) }, func(c *plantest.Cluster) { plantest.Create(c, class()) }},
	} {
		live(t, func(t *testing.T, c *plantest.Cluster, _ map[string]chan struct{}) {
			plantest.Create(c, class())
			d := plantest.Deployment("web", 2)
			d.Spec.Template.Spec.RuntimeClassName = ptr.To("sandbox")
			until(c, time.Minute, "pods", available(c, plantest.Create(c, d), 2))
			policy.forbid(c)
			until(c, 2*time.Second, cause, func() bool { return strings.Contains(templateWarning(c).Message, cause) })
			policy.allow(c)
			time.Sleep(2 * plan.EventRepeatInterval)
			if n, pods := templateWarning(c).Count, len(c.ActivePods("default")); n != 1 || pods != 2 {
				t.Errorf("%s: %d warnings, %d pods", cause, n, pods)
			}
		})
	}
}

func TestDefaultLimitBelowTheRequestMakesNoPod(t *testing.T) {
	memory := func(amount string) corev1.ResourceList {
		return corev1.ResourceList{corev1.ResourceMemory: apiresource.MustParse(amount)}
	}
	live(t, func(t *testing.T, c *plantest.Cluster, _ map[string]chan struct{}) {
		limits := plantest.Create(c, &corev1.LimitRange{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "small"},
			Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, Default: memory("64Mi")}}}})
		d := plantest.Deployment("web", 1)
		d.Spec.Template.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: memory("128Mi")}
		d = plantest.Create(c, d)
		until(c, time.Minute, "the refusal", func() bool {
			return slices.ContainsFunc(plantest.All[*corev1.Event](c, res.Events, "default"), func(e *corev1.Event) bool {
				return e.Reason == "FailedCreate" && strings.Contains(e.Message, "memory limit of 64Mi")
			})
		})
		if pods := c.ActivePods("default"); len(pods) > 0 {
			t.Fatalf("a pod has %v", pods[0].Spec.Containers[0].Resources)
		}
		plantest.Edit(c, limits, func(l *corev1.LimitRange) { l.Spec.Limits[0].Default = memory("128Mi") })
		until(c, time.Minute, "the pod", available(c, d, 1))
	})
}

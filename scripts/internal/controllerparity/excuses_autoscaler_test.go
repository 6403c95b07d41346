package controllerparity

import (
	"cmp"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
)

// metric returns the autoscaler's type of metric, the field of its status that it scales by, and its target.
func (c *scene) metric() (kind, field string, target int64) {
	kind, source, wanted := "Resource", "resource", object{"averageUtilization": 80}
	for _, m := range c.specs[theAutoscaler].list("metrics") {
		if kind = m.text("type"); kind == "ContainerResource" {
			source = "containerResource"
		}
		wanted = m.child(source + ".target")
	}
	name := "averageUtilization"
	if wanted[name] == nil {
		name = "averageValue"
	}
	return kind, "currentMetrics.0." + source + ".current." + name, thousandths(wanted.text(name))
}

func thousandths(text string) int64 {
	q := resource.MustParse(cmp.Or(text, "0"))
	return q.MilliValue()
}

// bothAutoscalers reports whether a condition starts the same way in both clusters.
func (c *scene) bothAutoscalers(condition, prefix string) bool {
	return strings.HasPrefix(c.kubernetes[theAutoscaler][condition], prefix) &&
		strings.HasPrefix(c.shepherd[theAutoscaler][condition], prefix)
}

func (c *scene) targetIsMissing() bool {
	return c.bothAutoscalers("AbleToScale", "False/FailedGetScale")
}

func holdsWithoutMetric(c *scene, m mismatch) bool {
	if !strings.HasPrefix(c.kubernetes[theAutoscaler]["ScalingActive"], "False/FailedGet") {
		return false
	}
	kind, _, _ := c.metric()
	return m.is(theAutoscaler, "currentMetrics.0.type") && m.kubernetes == "" && m.shepherd == kind ||
		m.is(theAutoscaler, "desiredReplicas") && m.shepherd == c.shepherd[theAutoscaler]["currentReplicas"]
}

func skipsSmallMetricChange(c *scene, m mismatch) bool {
	if m.key != theAutoscaler || !strings.Contains(m.field, ".current.average") {
		return false
	}
	_, field, target := c.metric()
	change := thousandths(c.kubernetes[m.key][field]) - thousandths(c.shepherd[m.key][field])
	return 10*max(change, -change) <= target
}

func forgetsMetricsOfMissingTarget(c *scene, m mismatch) bool {
	return m.key == theAutoscaler && strings.HasPrefix(m.field, "currentMetrics.") && m.shepherd == "" &&
		c.targetIsMissing()
}

// keepsLastAutoscalerCondition accepts the conditions that neither autoscaler computes at present.
func keepsLastAutoscalerCondition(c *scene, m mismatch) bool {
	return m.is(theAutoscaler, "ScalingActive", "ScalingLimited") && c.targetIsMissing() ||
		m.is(theAutoscaler, "ScalingLimited") && c.bothAutoscalers("ScalingActive", "False/")
}

func (c *scene) scaleTarget() string {
	return c.specs[theAutoscaler].text("scaleTargetRef.kind") + "/web"
}

// isScaled reports whether an object belongs to the autoscaler's workload.
func (c *scene) isScaled(f fields) bool {
	return f.owner() == c.scaleTarget() || c.either(f.owner()).owner() == c.scaleTarget()
}

// isAutoscaling accepts the autoscaler's status. If the two want other numbers, it accepts the sizes of the
// workload's ReplicaSets and its pods too.
func (c *scene) isAutoscaling(m mismatch) bool {
	if m.key == theAutoscaler {
		return m.field != "exists"
	}
	disagree := c.kubernetes[theAutoscaler]["desiredReplicas"] != c.shepherd[theAutoscaler]["desiredReplicas"]
	return disagree && c.isScaled(c.either(m.key)) && (m.kind() == "Pod" || m.field == "spec.replicas")
}

// measuresOnlyOwnedPods requires that the selector matches more pods than the workload has.
func measuresOnlyOwnedPods(c *scene, m mismatch) bool {
	target := c.shepherd[c.scaleTarget()]
	matching := c.shepherd.countPods(having("app", "web"), fields.active)
	return target != nil && matching > amount(target["replicas"]) && c.isAutoscaling(m)
}

// keepsOverloadedReplicas requires a usage above the target, and pods that the quota keeps away.
func keepsOverloadedReplicas(c *scene, m mismatch) bool {
	_, field, target := c.metric()
	own := c.shepherd[theAutoscaler]
	wanted := amount(own["desiredReplicas"])
	return c.shepherd[theQuota] != nil && thousandths(own[field]) > target &&
		c.shepherd.countPods(c.isScaled, fields.active) < wanted &&
		amount(c.kubernetes[theAutoscaler]["desiredReplicas"]) < wanted && c.isAutoscaling(m)
}

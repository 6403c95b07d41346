package controllerparity

import (
	"maps"
	"slices"
	"testing"
)

// placementCheck compares the results of one case.
type placementCheck struct {
	*testing.T
	world     []object
	want, got *placed
	// seen counts how often each kind of decision was compared.
	seen map[string]int
}

// checkBindings requires that claims and volumes are bound in pairs, and that each pod is where its volumes are.
func (c placementCheck) checkBindings(pods []object) {
	for volume, claim := range c.got.Claims {
		if c.got.Volumes[claim] != volume {
			c.Errorf("volume %s is for claim %s, which has %q", volume, claim, c.got.Volumes[claim])
		}
	}
	for claim, volume := range c.got.Volumes {
		if c.got.Claims[volume] != claim {
			c.Errorf("claim %s has volume %s, which is for %q", claim, volume, c.got.Claims[volume])
		}
	}
	for i, pod := range pods {
		node := c.got.Pods[i].Node
		for _, v := range pod.list("spec.volumes") {
			claim := v.text("persistentVolumeClaim.claimName")
			if volume := c.got.Volumes[claim]; node != "" && (volume == "" || !c.reaches(node, volume)) {
				c.Errorf("%s is on %s, and its claim %s has volume %q", pod.name(), node, claim, volume)
			}
		}
	}
}

func (c placementCheck) find(kind, name string) object {
	for _, o := range ofKind(c.world, kind) {
		if o.name() == name {
			return o
		}
	}
	return nil
}

func (c placementCheck) reaches(node, volume string) bool {
	for _, term := range c.find("PersistentVolume", volume).list("spec.nodeAffinity.required.nodeSelectorTerms") {
		rule := term.list("matchExpressions")[0]
		if rule.text("values") != "["+c.find("Node", node).label(rule.text("key"))+"]" {
			return false
		}
	}
	return true
}

func (c placementCheck) checkSinglePods() {
	for i, want := range c.want.Pods {
		got := c.got.Pods[i]
		switch {
		case !slices.Equal(got.Fit, want.Fit):
			c.Errorf("pod %d fits on %v, want %v", i, got.Fit, want.Fit)
		case (got.Nominated == "") != (want.Nominated == ""):
			c.Errorf("pod %d preempts on %q, want %q", i, got.Nominated, want.Nominated)
		case got.Nominated != "":
			c.seen["preempts"]++
		case got.Node == "":
			c.seen["stays Pending"]++
		default:
			c.seen["fits"]++
			c.checkChoice(i, got.Node, want.Scores)
		}
		if got.Node == want.Node && !maps.Equal(c.got.Volumes, c.want.Volumes) {
			c.Errorf("the claims have %v, want %v", c.got.Volumes, c.want.Volumes)
		}
	}
	c.checkVictims()
}

// byPreference adds up the two plugins that score resources.
func byPreference(plugins map[string]int) map[string]int {
	scores := map[string]int{}
	for plugin, score := range plugins {
		if plugin == "NodeResourcesBalancedAllocation" {
			plugin = "NodeResourcesFit"
		}
		scores[plugin] += score
	}
	return scores
}

// checkChoice accepts any order of preferences. So no node may beat the chosen one in a preference, and lose in none.
// Where one preference alone tells the nodes apart, that leaves only the choices of kube-scheduler.
func (c placementCheck) checkChoice(pod int, chosen string, scores map[string]map[string]int) {
	own := byPreference(scores[chosen])
	deciding := map[string]bool{}
	for node, plugins := range scores {
		wins, loses := false, false
		for preference, score := range byPreference(plugins) {
			wins = wins || score > own[preference]
			loses = loses || score < own[preference]
			if score != own[preference] {
				deciding[preference] = true
			}
		}
		if wins && !loses {
			c.Errorf("pod %d is on %s with %v, but %s has %v", pod, chosen, own, node, byPreference(plugins))
		}
	}
	for preference := range deciding {
		if len(deciding) == 1 {
			c.seen["only "+preference]++
		}
	}
}

// checkVictims requires that preemption violates no more budgets, and then takes no higher priority.
func (c placementCheck) checkVictims() {
	got, gotClass := c.harm(c.got.Victims)
	want, wantClass := c.harm(c.want.Victims)
	isNeedless := len(c.got.Victims) > 0 && len(c.want.Victims) == 0
	if isNeedless || got > want || got == want && gotClass > wantClass {
		c.Errorf("the victims %v do more harm than %v", c.got.Victims, c.want.Victims)
	}
}

func (c placementCheck) harm(victims []string) (violations int, highestClass string) {
	running := map[string]int{} // by application
	for _, pod := range ofKind(c.world, "Pod") {
		running[pod.label("app")]++
	}
	for _, name := range victims {
		pod := c.find("Pod", name)
		app := pod.label("app")
		highestClass = max(highestClass, pod.text("spec.priorityClassName"))
		running[app]--
		if running[app] < c.find("PodDisruptionBudget", app).number("spec.minAvailable") {
			violations++
		}
	}
	return violations, highestClass
}

// fullest returns the most new pods in one domain. A node without the label is a domain of its own.
func (c placementCheck) fullest(r *placed, key string) (most int) {
	counts := map[string]int{}
	for _, d := range r.Pods {
		if d.Node == "" {
			continue
		}
		domain := c.find("Node", d.Node).label(key)
		if domain == "" {
			domain = d.Node
		}
		counts[domain]++
		most = max(most, counts[domain])
	}
	return most
}

func (r *placed) pending() (count int) {
	for _, d := range r.Pods {
		if d.Node == "" {
			count++
		}
	}
	return count
}

// checkBatch allows one pod more on the fullest node, because both sides break ties by chance. The sum over all
// cases has no such allowance. A fuller node is also right if it makes the fullest zone emptier.
func (c placementCheck) checkBatch() {
	if got, want := c.got.pending(), c.want.pending(); got != want {
		c.Errorf("%d pods stay Pending, want %d", got, want)
	}
	got, want := c.fullest(c.got, hostKey), c.fullest(c.want, hostKey)
	c.seen[fullestHere] += got
	c.seen[fullestThere] += want
	if got > want+1 && c.fullest(c.got, zoneKey) >= c.fullest(c.want, zoneKey) {
		c.Errorf("the fullest node has %d of the pods, want %d", got, want)
	}
}

const fullestHere, fullestThere = "pods on the fullest nodes", "pods on Kubernetes' fullest nodes"

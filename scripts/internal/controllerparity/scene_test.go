package controllerparity

import (
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	"sigs.k8s.io/yaml"
)

// The keys of the objects that a sequence has at most one of.
const (
	theAutoscaler  = "HorizontalPodAutoscaler/web"
	theBudget      = "PodDisruptionBudget/web"
	theCronJob     = "CronJob/web"
	theDaemonSet   = "DaemonSet/web"
	theDeployment  = "Deployment/web"
	theNamespace   = "Namespace/"
	theQuota       = "ResourceQuota/limit"
	theStatefulSet = "StatefulSet/web"
)

// scene is what a predicate knows after a step.
type scene struct {
	steps                []string
	kubernetes, shepherd state
	// before is Shepherd's state before the step.
	before state
	// specs has what the steps have written, by key. It has no defaults, and templates are in their shorthand.
	specs map[string]object
	// reported has the images of the pods whose state a step has set, by key. Their images no longer tell that state.
	reported map[string]string
}

func (c *scene) advance(step string, kubernetes, shepherd state) {
	c.steps = append(c.steps, step)
	c.before, c.kubernetes, c.shepherd = c.shepherd, kubernetes, shepherd
	verb, rest, _ := strings.Cut(step, " ")
	key, argument, _ := strings.Cut(rest, " ")
	if verb == "report" && shepherd["Step"]["response"] == "ok" {
		if index, ok := strings.CutPrefix(key, "Pod/#"); ok {
			pods := slices.Sorted(maps.Keys(c.before.where("Pod")))
			key = pods[amount(index)%len(pods)]
		}
		c.reported[key] = c.before[key]["image"]
	}
	maps.DeleteFunc(c.reported, func(key, image string) bool { return shepherd[key]["image"] != image })
	if verb != "create" && verb != "patch" || argument == "" || shepherd["Step"]["response"] != "ok" {
		return
	}
	earlier := object{}
	if verb == "patch" {
		earlier["spec"] = c.specs[key]
	}
	patch := must(yaml.YAMLToJSON([]byte(argument)))
	var patched object
	if err := json.Unmarshal(must(jsonpatch.MergePatch(must(json.Marshal(earlier)), patch)), &patched); err != nil {
		panic(err)
	}
	c.specs[key] = patched.child("spec")
}

func (c *scene) lastStepIs(prefix string) bool {
	return strings.HasPrefix(c.steps[len(c.steps)-1], prefix)
}

// differs reports whether an object is not the same in both clusters.
func (c *scene) differs(key string) bool { return !sameFields(c.kubernetes[key], c.shepherd[key]) }

// untouched reports whether Shepherd has left an object as it was before the step, or absent.
func (c *scene) untouched(key string) bool { return sameFields(c.before[key], c.shepherd[key]) }

// anyDiffers reports whether an object whose key has that prefix differs.
func (c *scene) anyDiffers(prefix string) bool {
	return slices.ContainsFunc(keysOfBoth(c.kubernetes, c.shepherd), func(key string) bool {
		return strings.HasPrefix(key, prefix) && c.differs(key)
	})
}

func sameFields(a, b fields) bool { return (a == nil) == (b == nil) && maps.Equal(a, b) }

func (m mismatch) kind() string {
	kind, _, _ := strings.Cut(m.key, "/")
	return kind
}

// is reports whether the mismatch is in one of these fields of an object.
func (m mismatch) is(key string, names ...string) bool {
	return m.key == key && slices.Contains(names, m.field)
}

func (m mismatch) onlyInKubernetes() bool { return m.field == "exists" && m.shepherd == "" }
func (m mismatch) onlyInShepherd() bool   { return m.field == "exists" && m.kubernetes == "" }

// surplus is how much higher a number is in Kubernetes.
func (m mismatch) surplus() int { return amount(m.kubernetes) - amount(m.shepherd) }

// amount reads a count, or a CPU quantity below one core in millicores. An absent field is 0.
func amount(text string) int {
	if text == "" {
		return 0
	}
	return must(strconv.Atoi(strings.TrimSuffix(text, "m")))
}

// items splits a field such as "[a b]".
func items(list string) []string { return strings.Fields(strings.Trim(list, "[]")) }

// suffixOf returns what follows the last hyphen of a key: an ordinal, or the node of a DaemonSet's pod.
func suffixOf(key string) string {
	key, _, _ = strings.Cut(key, "~")
	return key[strings.LastIndexByte(key, '-')+1:]
}

// where returns the objects of a kind that pass all tests.
func (s state) where(kind string, tests ...func(fields) bool) state {
	found := state{}
	for key, f := range s {
		fails := func(test func(fields) bool) bool { return !test(f) }
		if strings.HasPrefix(key, kind+"/") && !slices.ContainsFunc(tests, fails) {
			found[key] = f
		}
	}
	return found
}

func (s state) countPods(tests ...func(fields) bool) int { return len(s.where("Pod", tests...)) }

func having(name, value string) func(fields) bool {
	return func(f fields) bool { return f[name] == value }
}

func ownedBy(key string) func(fields) bool { return having("owners", "["+key+"]") }

func (f fields) deleting() bool   { return f["deleting"] != "" }
func (f fields) ready() bool      { return f["ready"] != "" }
func (f fields) finished() bool   { return f["phase"] == "Succeeded" || f["phase"] == "Failed" }
func (f fields) unfinished() bool { return !f.finished() }
func (f fields) active() bool     { return f != nil && !f.finished() && !f.deleting() }
func (f fields) owner() string    { return strings.Trim(f["owners"], "[]") }

// isFresh reports whether a pod's node says that it has only just become ready.
func (c *scene) isFresh(key string, pod fields) bool {
	return pod.ready() && strings.HasPrefix(pod["image"], "fresh") && c.reported[key] != pod["image"]
}

// image returns the tag in a workload's current template.
func (c *scene) image(key string) string {
	tag, _, _ := strings.Cut(c.specs[key].text("template"), " ")
	return tag
}

// either returns Shepherd's version of an object, or else that of Kubernetes.
func (c *scene) either(key string) fields {
	if f := c.shepherd[key]; f != nil {
		return f
	}
	return c.kubernetes[key]
}

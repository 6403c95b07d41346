package findings

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// ImageSubject is the subject of a change that moves an imported tag.
func ImageSubject(image string) string { return "image/" + wire.ShortImageName(image) }

// tagUse is an imported tag in one namespace.
type tagUse struct{ namespace, image string }

// tagRun is a container that runs an imported tag.
type tagRun struct {
	pod, architecture, build string
	started                  time.Time
}

// checkMovedTags warns of pods that run a former build of an imported tag. The evidence is a second build among the pods,
// or a move of the tag after their start.
func checkMovedTags(v *view, out *results) {
	runs := runsOfImports(v)
	byName := func(a, b tagUse) int { return strings.Compare(a.namespace+" "+a.image, b.namespace+" "+b.image) }
	for _, use := range slices.SortedFunc(maps.Keys(runs), byName) {
		var message string
		if pods := startedBefore(runs[use], v.lastChangeOf(use.namespace, ImageSubject(use.image))); len(pods) > 0 {
			message = "its tag was moved to another build after these pods started: " + some(pods)
		} else if pods := withTwoBuilds(runs[use]); len(pods) > 0 {
			message = "its tag was moved, and these pods run different builds: " + some(pods)
		} else {
			continue
		}
		remedy := fmt.Sprintf("restart their workloads, as with `sheepctl rollout restart deployment -n %s`, "+
			"and give each build a tag of its own", use.namespace)
		f := out.about(ImageSubject(use.image)).variant(use.namespace).add(Warning, message, remedy)
		f.Resource, f.Namespace = "pods", use.namespace
		f.Effect = "a pod gets the new build whenever it restarts"
	}
}

func runsOfImports(v *view) map[tagUse][]tagRun {
	recorded := map[string]bool{}
	for _, i := range v.imports() {
		recorded[wire.ShortImageName(i.Name().String())] = true
	}
	architectures := map[string]string{}
	for _, n := range v.Nodes {
		architectures[n.Name] = n.Status.NodeInfo.Architecture
	}
	runs := map[tagUse][]tagRun{}
	for _, p := range v.Pods {
		for i := range p.Status.ContainerStatuses {
			c := &p.Status.ContainerStatuses[i]
			if p.DeletionTimestamp != nil || c.State.Running == nil || !isImportedTag(p, c, recorded) {
				continue
			}
			_, build, _ := strings.Cut(c.ImageID, "@")
			use := tagUse{p.Namespace, wire.ShortImageName(c.Image)}
			runs[use] = append(runs[use], tagRun{p.Name, architectures[p.Spec.NodeName], build, c.State.Running.StartedAt.Time})
		}
	}
	return runs
}

// isImportedTag is false if the container asks a registry first.
func isImportedTag(p *corev1.Pod, c *corev1.ContainerStatus, recorded map[string]bool) bool {
	if strings.Contains(c.Image, "@") {
		return false
	}
	if _, reserved := wire.ImageOwner(c.Image); reserved {
		return true
	}
	if len(recorded) == 0 || !recorded[wire.ShortImageName(c.Image)] {
		return false
	}
	return !slices.ContainsFunc(p.Spec.Containers, func(spec corev1.Container) bool {
		return spec.Name == c.Name && spec.ImagePullPolicy == corev1.PullAlways
	})
}

// startedBefore takes a change that may be nil.
func startedBefore(runs []tagRun, move *Lead) (pods []string) {
	for _, run := range runs {
		if move != nil && move.Time.Sub(run.started) > dateError {
			pods = append(pods, run.pod)
		}
	}
	slices.Sort(pods)
	return slices.Compact(pods)
}

// withTwoBuilds returns two pods of one architecture with different builds, or nil.
func withTwoBuilds(runs []tagRun) []string {
	slices.SortFunc(runs, func(a, b tagRun) int { return strings.Compare(a.pod, b.pod) })
	first := map[string]tagRun{}
	for _, run := range runs {
		other, known := first[run.architecture]
		switch {
		case run.build == "":
		case !known:
			first[run.architecture] = run
		case other.build != run.build:
			return slices.Compact([]string{other.pod, run.pod})
		}
	}
	return nil
}

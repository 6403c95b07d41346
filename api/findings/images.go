package findings

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// listedImages is how many of its images a Node lists. One with a full list may have others.
const listedImages = 50

// importedImages finds those with at most one copy on the nodes that are up. No registry has them.
func (v *verdict) importedImages() {
	if len(v.nodes) < 2 {
		return
	}
	holders := map[string][]*node{} // by short name
	for line := range strings.FieldsSeq(v.ImportedImages) {
		image, _, _ := strings.Cut(line, "@")
		holders[wire.ShortImageName(image)] = nil
	}
	for _, p := range v.Pods { // an import on the node itself is in no record
		for _, containers := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
			for i := range containers {
				if containers[i].ImagePullPolicy == corev1.PullNever {
					holders[wire.ShortImageName(containers[i].Image)] = nil
				}
			}
		}
	}
	if len(holders) == 0 {
		return
	}
	unsure := map[*node]bool{}
	for _, n := range v.nodes {
		if !n.down && len(n.object.Status.Images) >= listedImages {
			unsure[n] = true
		}
		for _, image := range n.object.Status.Images {
			for _, full := range image.Names {
				short := wire.ShortImageName(full)
				if list, imported := holders[short]; imported && (len(list) == 0 || list[len(list)-1] != n) {
					holders[short] = append(list, n)
				}
			}
		}
	}
	v.soleImages = map[string][]string{}
	for _, image := range slices.Sorted(maps.Keys(holders)) {
		v.copiesOf(image, holders[image], unsure)
	}
}

func (v *verdict) copiesOf(image string, holders []*node, unsure map[*node]bool) {
	var up, down []string
	unlisted := len(unsure)
	for _, n := range holders {
		if unsure[n] {
			unlisted--
		}
		if n.down {
			down = append(down, n.object.Name)
		} else {
			up = append(up, n.object.Name)
		}
	}
	if len(holders) == 0 || len(up)+unlisted > 1 || len(up) == 0 && unlisted > 0 {
		return
	}
	c, remedy := v.check("image", "image/"+image), "send it to every node with `sheepctl image import FILE --all-nodes`"
	if len(down) > 0 {
		c = c.causedBy(v.downKey(down[0]))
	}
	if len(up) == 0 {
		v.soleImages[down[0]] = append(v.soleImages[down[0]], image)
		c.add(Warning, "its only copies are on nodes that are down: "+some(down), remedy).Effect = "no pod can start with it"
		return
	}
	v.soleImages[up[0]] = append(v.soleImages[up[0]], image)
	f := c.add(Warning, fmt.Sprintf("node %s has its only copy", up[0]), remedy)
	f.Effect, f.Planned = "if that node is lost, no pod can start with it", v.Maintenance
}

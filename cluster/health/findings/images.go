package findings

import (
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// listedImages is how many of its images a Node lists. One with a full list may have others.
const listedImages = 50

// importedImage is one that has at most one copy on the nodes that are up. No registry has it.
type importedImage struct {
	name string
	// namespace is "" for an administrator's import.
	namespace string
	// up and down are the nodes with a copy.
	up, down []string
}

// imports returns those of both kinds.
func (v *view) imports() []imported.Import { return imported.All(v.ImportedImages, v.ImageCatalogs) }

// importsToWatch returns an administrator's imports, and those of a namespace that its pods name. They are by their
// short names on the nodes.
func importsToWatch(v *view) map[string]importedImage {
	watched := map[string]importedImage{}
	named := map[imported.Name]bool{}
	for _, p := range v.Pods {
		for _, containers := range [][]corev1.Container{p.Spec.InitContainers, p.Spec.Containers} {
			for i := range containers {
				c := &containers[i]
				if _, reserved := wire.ImageOwner(c.Image); reserved {
					named[imported.ParseName(c.Image)] = named[imported.ParseName(c.Image)] || !wire.PodFinished(p)
				} else if c.ImagePullPolicy == corev1.PullNever { // an import on the node itself is in no record
					watched[wire.ShortImageName(c.Image)] = importedImage{name: wire.ShortImageName(c.Image)}
				}
			}
		}
	}
	for _, i := range v.imports() {
		if i.Namespace == "" || named[i.Name()] || named[i.Build()] {
			watched[wire.ShortImageName(i.Stored())] = importedImage{name: wire.ShortImageName(i.Name().String()), namespace: i.Namespace}
		}
	}
	return watched
}

func listImported(v *view) (scarce []importedImage) {
	if len(v.nodes) < 2 {
		return nil
	}
	watched := importsToWatch(v)
	if len(watched) == 0 {
		return nil
	}
	holders := map[string][]*node{}
	unsure := map[*node]bool{}
	for _, n := range v.nodes {
		if !n.down && len(n.object.Status.Images) >= listedImages {
			unsure[n] = true
		}
		for _, image := range n.object.Status.Images {
			for _, full := range image.Names {
				short := wire.ShortImageName(full)
				if list := holders[short]; watched[short].name != "" && (len(list) == 0 || list[len(list)-1] != n) {
					holders[short] = append(list, n)
				}
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(holders)) {
		if image, isScarce := copiesOf(watched[name], holders[name], unsure); isScarce {
			scarce = append(scarce, image)
		}
	}
	return scarce
}

func copiesOf(image importedImage, holders []*node, unsure map[*node]bool) (_ importedImage, isScarce bool) {
	unlisted := len(unsure)
	for _, n := range holders {
		if unsure[n] {
			unlisted--
		}
		if n.down {
			image.down = append(image.down, n.object.Name)
		} else {
			image.up = append(image.up, n.object.Name)
		}
	}
	return image, len(holders) > 0 && unlisted == 0 && len(image.up) <= 1
}

// soleImages returns the names of the images that depend on one node, by that node.
func soleImages(v *view) map[string][]string {
	byNode := map[string][]string{}
	for _, image := range v.images() {
		node := slices.Concat(image.up, image.down)[0]
		byNode[node] = append(byNode[node], image.name)
	}
	return byNode
}

func checkImages(v *view, out *results) {
	checkMovedTags(v, out)
	for _, image := range v.images() {
		c := out.about("image/" + image.name)
		if len(image.down) > 0 {
			c = c.causedBy(v.downKey(image.down[0]))
		}
		remedy := "send it to every node with `sheepctl image import FILE --all-nodes`"
		if image.namespace != "" {
			remedy = "send it to every node with `sheepctl image import FILE -n " + image.namespace + "`"
		}
		var f *draft
		if len(image.up) == 0 {
			f = c.add(Warning, "its only copies are on nodes that are down: "+some(image.down), remedy)
			f.Effect = "no pod can start with it"
		} else {
			f = c.add(Warning, fmt.Sprintf("node %s has its only copy", image.up[0]), remedy+"; `sheepctl image export` writes that file")
			f.Effect, f.Planned = "if that node is lost, no pod can start with it", v.Maintenance
		}
		if image.namespace != "" {
			f.Resource, f.Namespace = "pods", image.namespace
		}
	}
}

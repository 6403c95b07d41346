package imagesend

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// architectures are those that nodes can have.
var architectures = []string{"amd64", "arm64"}

// Archive has images for some architectures.
type Archive interface {
	// Images returns an error that wraps imageformat.ErrPlatform if an index has none for that architecture.
	Images(architecture string) ([]imported.Content, error)
}

// Platforms is the images of an archive, by the architecture of the nodes that choose them.
type Platforms map[string][]imported.Content

// ReadPlatforms fails if the archive is bad, or has an image for no architecture.
func ReadPlatforms(archive Archive) (Platforms, error) {
	p := Platforms{}
	var absent error
	for _, architecture := range architectures {
		images, err := archive.Images(architecture)
		switch {
		case errors.Is(err, imageformat.ErrPlatform):
			absent = cmp.Or(absent, err)
		case err != nil:
			return nil, err
		default:
			p[architecture] = images
		}
	}
	if len(p) == 0 {
		return nil, absent
	}
	return p, nil
}

// For returns the images that a node can run.
func (p Platforms) For(node string) []imported.Content {
	return slices.DeleteFunc(slices.Clone(p[node]), func(c imported.Content) bool { return !imported.RunsOn(c.Architecture, node) })
}

// Choose refuses an archive with an image that none of the nodes can run. It returns the nodes that can run an image,
// and warns of the others.
func (p Platforms) Choose(nodes []imported.Target, warnings io.Writer) (chosen []imported.Target, _ error) {
	var cpus []string
	runs := map[string]bool{} // by name
	likely := architectures[slices.IndexFunc(architectures, func(a string) bool { return p[a] != nil })]
	if i := slices.IndexFunc(nodes, func(n imported.Target) bool { return n.Architecture != "" }); i >= 0 {
		likely = nodes[i].Architecture
	}
	for _, node := range nodes {
		cpu := cmp.Or(node.Architecture, likely) // a node may not have reported its own yet
		cpus = append(cpus, cpu)
		for _, image := range p.For(cpu) {
			runs[image.Names[0]] = true
		}
	}
	for _, architecture := range architectures {
		for _, image := range p[architecture] {
			if !runs[image.Names[0]] {
				return nil, imported.WrongArchitecture(wire.ShortImageName(image.Names[0]), image.Architecture, cpus)
			}
		}
	}
	for i, node := range nodes {
		if node.Architecture = cpus[i]; len(p.For(node.Architecture)) > 0 {
			chosen = append(chosen, node)
			continue
		}
		const text = "Warning: node %s gets no image, because it has an %s CPU: give the pods a nodeSelector for %s, " +
			"or build with `--platform linux/amd64,linux/arm64`\n"
		if _, err := fmt.Fprintf(warnings, text, node.Node, node.Architecture, corev1.LabelArchStable); err != nil {
			return nil, err
		}
	}
	return chosen, nil
}

// Digests returns the manifest that each name gets on the first of the nodes that can run it.
func (p Platforms) Digests(nodes []imported.Target) map[string]string {
	digests := map[string]string{}
	for _, node := range slices.Backward(nodes) {
		for _, image := range p.For(node.Architecture) {
			for _, name := range image.Names {
				digests[name] = image.Manifest
			}
		}
	}
	return digests
}

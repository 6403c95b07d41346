package scheduler

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// smallImage is the size up to which it does not matter who has an image: it comes within
	// seconds.
	smallImage = 100 << 20
	largeImage = 1 << 30
	// imageWorth is by which share a node counts as freer at most because it has the images of
	// a pod. With more, a full node would get the next pod, too, and one that lies about its
	// images would get them all.
	imageWorth = 0.25
	// countedImages is how many images of a node count; agents report no more.
	countedImages = 50
)

// heldImage is an image that some nodes have.
type heldImage struct {
	worth []float64 // by node; 0 without the image
}

// holder is a node that has an image.
type holder struct {
	node  int
	worth float64
}

// imagesOf returns those images of the pod that some nodes have.
func (s *State) imagesOf(pod *corev1.Pod) (held []*heldImage) {
	for i := range pod.Spec.Containers {
		if image := s.findImage(pod.Spec.Containers[i].Image); image != nil {
			held = append(held, image)
		}
	}
	return held
}

// findImage returns nil if no node has the image.
func (s *State) findImage(name string) *heldImage {
	if image, known := s.images[name]; known || name == "" {
		return image
	}
	if s.holders == nil {
		s.holders = findHolders(s.nodes)
	}
	var image *heldImage
	if holders := s.holders[wire.ShortImageName(name)]; len(holders) > 0 {
		image = &heldImage{worth: make([]float64, len(s.nodes))}
		for _, h := range holders {
			image.worth[h.node] = h.worth
		}
	}
	s.images[name] = image
	return image
}

func findHolders(nodes []*node) map[string][]holder {
	holders := map[string][]holder{}
	for _, n := range nodes {
		images := n.object.Status.Images
		for i := range images[:min(len(images), countedImages)] {
			if images[i].SizeBytes <= smallImage {
				continue
			}
			worth := imageWorth * min(float64(images[i].SizeBytes)/largeImage, 1)
			for _, name := range images[i].Names {
				name = wire.ShortImageName(name)
				holders[name] = append(holders[name], holder{n.index, worth})
			}
		}
	}
	return holders
}

// imagesAt is what the images are worth that the node has already.
func (r *request) imagesAt(n *node) float64 {
	worth := 0.0
	for _, image := range r.images {
		worth += image.worth[n.index]
	}
	return min(worth, imageWorth)
}

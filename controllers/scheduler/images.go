package scheduler

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// smallImage is the size up to which image locality is ignored, because a pull takes only seconds.
	smallImage = 100 << 20
	largeImage = 1 << 30
	// maxImageScore limits what image locality adds to a node's free share. With more, a full node would
	// get the next pod too, and a node that lies about its images would get them all.
	maxImageScore = 0.25
	// maxImagesPerNode is how many images of a node count; agents report no more.
	maxImagesPerNode = 50
)

// imageLocality scores the nodes for one image.
type imageLocality struct {
	score []float64 // by node; 0 without the image
}

// imageNode is a node that has an image.
type imageNode struct {
	node  int
	score float64
}

// imagesOf returns those images of the pod that some nodes have.
func (s *State) imagesOf(pod *corev1.Pod) (images []*imageLocality) {
	for i := range pod.Spec.Containers {
		if image := s.findImage(pod.Spec.Containers[i].Image); image != nil {
			images = append(images, image)
		}
	}
	return images
}

// findImage returns nil if no node has the image.
func (s *State) findImage(name string) *imageLocality {
	if image, known := s.images[name]; known || name == "" {
		return image
	}
	if s.imageNodes == nil {
		s.imageNodes = indexImages(s.nodes)
	}
	var image *imageLocality
	if imageNodes := s.imageNodes[wire.ShortImageName(name)]; len(imageNodes) > 0 {
		image = &imageLocality{score: make([]float64, len(s.nodes))}
		for _, h := range imageNodes {
			image.score[h.node] = h.score
		}
	}
	s.images[name] = image
	return image
}

func indexImages(nodes []*node) map[string][]imageNode {
	imageNodes := map[string][]imageNode{}
	for _, n := range nodes {
		images := n.object.Status.Images
		for i := range images[:min(len(images), maxImagesPerNode)] {
			if images[i].SizeBytes <= smallImage {
				continue
			}
			bonus := maxImageScore * min(float64(images[i].SizeBytes)/largeImage, 1)
			for _, name := range images[i].Names {
				name = wire.ShortImageName(name)
				imageNodes[name] = append(imageNodes[name], imageNode{n.index, bonus})
			}
		}
	}
	return imageNodes
}

// imageScore is the node's image locality score for the pod.
func (r *request) imageScore(n *node) float64 {
	bonus := 0.0
	for _, image := range r.images {
		bonus += image.score[n.index]
	}
	return min(bonus, maxImageScore)
}

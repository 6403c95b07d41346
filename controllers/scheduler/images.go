package scheduler

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// A node gets no points for images up to smallImage, and 100 for largeImage in each container.
	smallImage = 23 << 20
	largeImage = 1000 << 20
	// maxImagePoints limits what images add to a node's points. With more, a full node would
	// get the next pod too, and a node that lies about its images would get them all.
	maxImagePoints = 25
	// maxImagesPerNode is how many images of a node count; agents report no more.
	maxImagesPerNode = 50
)

// imageLocality scores the nodes for one image.
type imageLocality struct {
	// bytes is by node, and 0 without the image. It is scaled by the share of the nodes that have the image,
	// so that the first of them does not draw all pods.
	bytes []float64
}

// imageNode is a node that has an image.
type imageNode struct {
	node  int
	bytes float64
}

// imagesOf returns those images of the pod that some nodes have.
func (s *State) imagesOf(pod *corev1.Pod) (images []*imageLocality) {
	for _, containers := range [...][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			if image := s.findImage(containers[i].Image); image != nil {
				images = append(images, image)
			}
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
		image = &imageLocality{bytes: make([]float64, len(s.nodes))}
		for _, h := range imageNodes {
			image.bytes[h.node] = h.bytes * float64(len(imageNodes)) / float64(len(s.nodes))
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
			for _, name := range images[i].Names {
				name = wire.ShortImageName(name)
				imageNodes[name] = append(imageNodes[name], imageNode{n.index, float64(images[i].SizeBytes)})
			}
		}
	}
	return imageNodes
}

// imagePoints rates a node by the pod's images that it has. Points beyond the limit only break ties.
func (r *request) imagePoints(n *node) float64 {
	bytes := 0.0
	for _, image := range r.images {
		bytes += image.bytes[n.index]
	}
	most := largeImage * float64(len(r.pod.Spec.InitContainers)+len(r.pod.Spec.Containers))
	bytes = min(max(bytes, smallImage), most)
	points := int(100 * (bytes - smallImage) / (most - smallImage))
	return float64(min(points, maxImagePoints)) + float64(max(points-maxImagePoints, 0))/100
}

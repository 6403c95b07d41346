package scheduling

import (
	"cmp"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// largestVolumes returns a function that gives the size of the largest new volume of a class on a
// node, from the CSIStorageCapacity objects. A node-local driver has one for each node, so they
// are filed under a label that they require.
func largestVolumes(w *plan.World, class string) func(*corev1.Node) int64 {
	type label struct{ key, value string }
	byLabel := map[label][]*storagev1.CSIStorageCapacity{}
	for _, c := range plan.Find[*storagev1.CSIStorageCapacity](w, index.Uses(res.Capacities, fsm.Key{Resource: res.StorageClasses, Name: class})) {
		if c.NodeTopology == nil { // no node can reach it
			continue
		}
		var rarest label
		for i, key := range slices.Sorted(maps.Keys(c.NodeTopology.MatchLabels)) {
			if l := (label{key, c.NodeTopology.MatchLabels[key]}); i == 0 || len(byLabel[l]) < len(byLabel[rarest]) {
				rarest = l
			}
		}
		byLabel[rarest] = append(byLabel[rarest], c)
	}
	return plan.Memoize(func(node *corev1.Node) (largest int64) {
		candidates := slices.Clone(byLabel[label{}])
		for key, value := range node.Labels {
			candidates = append(candidates, byLabel[label{key, value}]...)
		}
		for _, c := range candidates {
			selector, err := metav1.LabelSelectorAsSelector(c.NodeTopology) // validation has rejected those with an error
			if size := cmp.Or(c.MaximumVolumeSize, c.Capacity); err == nil && size != nil && selector.Matches(labels.Set(node.Labels)) {
				largest = max(largest, size.Value())
			}
		}
		return largest
	})
}

// lacksCapacity reports whether a driver that publishes its capacity has too little on the node.
func (s *volumeBinder) lacksCapacity(c *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, node *corev1.Node) bool {
	d := s.CsiDriver(class.Provisioner)
	return d != nil && ptr.Deref(d.Spec.StorageCapacity, false) && s.largest(class.Name)(node) < c.Spec.Resources.Requests.Storage().Value()
}

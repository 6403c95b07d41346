package builtin

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	quantity "k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

// checkLocalGrowth admits a size that a local volume's disk can hold now. It reserves nothing, as for a new claim.
func (s *Steps) checkLocalGrowth(r *Request, claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) error {
	size := claim.Spec.Resources.Requests.Storage()
	if size.Cmp(*volume.Spec.Capacity.Storage()) <= 0 {
		return nil
	}
	refuse := func(format string, args ...any) error {
		return forbidden(r.Kind, claim, fmt.Errorf("it cannot grow to %s: %s", size, fmt.Sprintf(format, args...)))
	}
	name := resource.NodeOfVolume(volume)
	node, found, err := resource.Get[*corev1.Node](s.Decoder, r.View, "nodes", "", name)
	switch {
	case err != nil:
		return apierrors.NewInternalError(err)
	case !found:
		return refuse("its node %s does not exist; `sheepctl doctor` says how to get the data back", name)
	case volumemove.Of(volume).InFlight(), volume.Annotations[replica.AnnotationConvert] != "":
		return refuse("its data is being copied to another volume; try again when that has ended")
	case nodefeature.Outdated(node):
		return refuse("its node %s has %s", name, nodefeature.OutdatedAgent)
	case s.NodeUsage == nil:
		return nil
	}
	usage := s.NodeUsage(name)
	if usage == nil {
		usage = &wire.NodeUsage{}
	}
	used, free, known := usage.SpaceFor(claim.Namespace, claim.Name)
	if !known {
		return refuse("its node %s has not reported the free space of its disk; try again in some seconds, or see `sheepctl doctor`", name)
	}
	if size.CmpInt64(used+free) > 0 {
		return refuse("the disk of its node %s can hold at most %s, because %s are free and the claim has %s. "+
			"Request less, free space on that disk, or take the claim to another node with `%s`. "+
			"If those amounts have just changed, try again in 30 s",
			name, roundedDown(used+free), roundedDown(free), roundedDown(used), volumemove.Command(claim.Namespace+"/"+claim.Name))
	}
	return nil
}

// roundedDown returns whole GiB, or whole MiB for less than 10 GiB.
func roundedDown(bytes int64) *quantity.Quantity {
	unit := int64(1 << 20)
	if bytes >= 10<<30 {
		unit = 1 << 30
	}
	return quantity.NewQuantity(bytes/unit*unit, quantity.BinarySI)
}

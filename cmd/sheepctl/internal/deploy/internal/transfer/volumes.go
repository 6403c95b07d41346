package transfer

import (
	"context"
	"io"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// A volume keeps its name and its claim. Its pods wait on its node until the directory appears, because an
// agent creates a volume only once. Whoever fills it creates that directory last, by a rename.

// LocalVolume is a volume of the local class that belongs to an old node, has moved from one, or is on a keeper.
type LocalVolume struct {
	*corev1.PersistentVolume
	Old   string            // the node
	Heir  *machine.Service  // nil on a keeper without SSH access
	Stays bool              // it is on a keeper
	Claim string            // "namespace/name", or "" if it has none
	Owner metav1.ObjectMeta // of the claim
}

// Node is where the volume belongs now.
func (v LocalVolume) Node() string {
	if v.Stays {
		return v.Old
	}
	return v.Heir.Name()
}

func (v LocalVolume) String() string {
	if v.Claim == "" {
		return "volume " + v.Name
	}
	return "claim " + v.Claim
}

func (v LocalVolume) Place() volumemove.Place { return resource.PlaceOf(v.PersistentVolume) }

// Waits reports whether a restore has left the choice of its data to an operator.
func (v LocalVolume) Waits() bool {
	return volumemove.WaitOf(v.PersistentVolume).Has(volumemove.WaitChoice)
}

func VolumeDirOn(s *machine.Service) string { return s.DataDir() + "/local-volumes" }

// PickVolumes leaves out ephemeral volumes, which end with their pods, and the originals of finished moves.
func (x *Transfer) PickVolumes(volumes []corev1.PersistentVolume, claims []corev1.PersistentVolumeClaim) (picked []LocalVolume) {
	for i := range volumes {
		v := LocalVolume{PersistentVolume: &volumes[i], Old: resource.NodeOfVolume(&volumes[i])}
		if from := v.Annotations[handover.MovedFrom]; x.Heirs[v.Old] == nil && x.Heirs[from] != nil && x.Heirs[from].Name() == v.Old {
			v.Old = from
		}
		v.Heir = x.Heirs[v.Old]
		if v.Heir == nil {
			v.Heir, v.Stays = x.Keepers[v.Old]
		}
		wanted := resource.IsLocalData(v.PersistentVolume) && !objects.IsOriginal(v.PersistentVolume)
		if (v.Heir == nil && !v.Stays) || !wanted {
			continue
		}
		at := slices.IndexFunc(claims, func(c corev1.PersistentVolumeClaim) bool {
			return v.Spec.ClaimRef != nil && c.UID == v.Spec.ClaimRef.UID
		})
		if at >= 0 {
			if wire.ClaimEphemeral(&claims[at]) {
				continue
			}
			v.Claim = claims[at].Namespace + "/" + claims[at].Name
			v.Owner = claims[at].ObjectMeta
		} else if v.Stays || v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
			continue
		}
		picked = append(picked, v)
	}
	return picked
}

func (x *Transfer) Volumes(ctx context.Context) ([]LocalVolume, error) {
	if len(x.Heirs)+len(x.Keepers) == 0 {
		return nil, nil
	}
	volumes, err := machine.ListOf[corev1.PersistentVolume](ctx, x.First(), objects.VolumesPath)
	if err != nil || len(volumes) == 0 {
		return nil, err
	}
	claims, err := machine.ListOf[corev1.PersistentVolumeClaim](ctx, x.First(), "/api/v1/persistentvolumeclaims")
	return x.PickVolumes(volumes, claims), err
}

// Arrived returns the names of the volumes whose directories are on their new machines.
func Arrived(ctx context.Context, volumes []LocalVolume) (map[string]bool, error) {
	present, listings := map[string]bool{}, map[*machine.Service][]string{}
	for _, v := range volumes {
		if v.Heir == nil { // see askKeepers in package restore
			state := handover.VolumeStateOf(v.Annotations)
			present[v.Name] = state == handover.VolumeCreated || state == handover.VolumeDiverged
			continue
		}
		if _, asked := listings[v.Heir]; !asked {
			names, err := machine.Query(ctx, v.Heir.Host, remote.List, VolumeDirOn(v.Heir))
			if err != nil {
				return nil, err
			}
			listings[v.Heir] = names
		}
		present[v.Name] = slices.Contains(listings[v.Heir], v.Name) && v.Heir.Host.EndedRehearsal == ""
	}
	return present, nil
}

func HasHeir(v LocalVolume) bool { return !v.Stays }

// VolumeClient runs `sheepctl volume` through the first server.
func (x *Transfer) VolumeClient(progress io.Writer) (*volumes.Client, error) {
	config := &rest.Config{Host: "https://" + machine.AnyServer, UserAgent: "sheepctl", QPS: -1}
	api, err := coreclient.NewForConfigAndClient(config, x.First().Host.HTTPClient())
	return &volumes.Client{API: api, Out: progress, Progress: progress, Timeout: x.Timeout}, err
}

// UsersOf returns the pods that need a volume's claim.
func UsersOf(v LocalVolume, pods []corev1.Pod) []corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(pod corev1.Pod) bool {
		return !wire.PodActive(&pod) || !objects.Claims(pod, *v.PersistentVolume)
	})
}

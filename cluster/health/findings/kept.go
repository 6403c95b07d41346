package findings

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
)

// KeptVolume has the data of a deleted claim.
type KeptVolume struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim"`
	Volume    string `json:"volume"`
	Class     string `json:"class,omitempty"`
	Node      string `json:"node,omitempty"`
	// Size is that of the volume, in bytes.
	Size    int64     `json:"size"`
	Deleted time.Time `json:"deleted"`
	// Until is when it is erased, unless its disk needs the space sooner.
	Until time.Time `json:"until"`
	// Remedy says how to get the data back. Commands stand between backquotes.
	Remedy string `json:"remedy"`
	// NamespaceDeleted says that the namespace has gone too. One that has its name now may be another tenant's.
	NamespaceDeleted bool `json:"namespaceDeleted,omitempty"`
}

// listKept has the latest deletion first.
func listKept(v *view) (kept []KeptVolume) {
	namespaces := map[string]*corev1.Namespace{}
	for _, ns := range v.Namespaces {
		namespaces[ns.Name] = ns
	}
	for _, volume := range v.Volumes {
		if !deletedvolume.Is(volume) {
			continue
		}
		claim, deleted := volume.Spec.ClaimRef, deletedvolume.Since(volume)
		k := KeptVolume{
			Namespace: claim.Namespace, Claim: claim.Name, Volume: volume.Name, Class: volume.Spec.StorageClassName,
			Node: resource.NodeOfVolume(volume), Size: volume.Spec.Capacity.Storage().Value(),
			Deleted: deleted, Until: deleted.Add(deletedvolume.Retention),
		}
		ns := namespaces[claim.Namespace]
		isAbsent := ns == nil || ns.DeletionTimestamp != nil
		k.NamespaceDeleted = isAbsent || !ns.CreationTimestamp.Time.Before(deleted)
		if isAbsent {
			k.Remedy = "run `sheepctl backup restore-namespace " + claim.Namespace + "`"
		} else {
			k.Remedy = "run `" + deletedvolume.ReserveCommand(volume.Name) + "`, and create the claim again. " +
				"If a new claim has its name, `sheepctl describe pv " + volume.Name + "` has the steps"
		}
		if k.NamespaceDeleted && !isAbsent {
			k.Remedy += ". The namespace is newer than the claim's deletion, so check first who uses it now"
		}
		kept = append(kept, k)
	}
	slices.SortStableFunc(kept, func(a, b KeptVolume) int {
		return cmp.Or(b.Deleted.Compare(a.Deleted), cmp.Compare(a.Volume, b.Volume))
	})
	return kept
}

func listNamespaces(v *view) (names []string) {
	for _, ns := range v.Namespaces {
		names = append(names, ns.Name)
	}
	return names
}

package volumes

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"

	"github.com/shepherd-project/shepherd/api/members"
	"github.com/shepherd-project/shepherd/api/volumebackup"
)

// Lists are the objects from which sets are found. All but Pods may be left out; see members.Objects.
type Lists struct {
	Pods         []corev1.Pod
	Claims       []corev1.PersistentVolumeClaim
	StatefulSets []appsv1.StatefulSet
	Budgets      []policyv1.PodDisruptionBudget
}

// Sets is members.Find.
func (l Lists) Sets() []*members.Set {
	o := members.Objects{Pods: pointers(l.Pods), Claims: pointers(l.Claims), Budgets: pointers(l.Budgets)}
	o.Replicas = members.ReplicasOf(pointers(l.StatefulSets))
	return members.Find(o)
}

func pointers[T any](list []T) []*T {
	all := make([]*T, len(list))
	for i := range list {
		all[i] = &list[i]
	}
	return all
}

// ListSets returns the sets of a namespace, or of all for "". get decodes the JSON at a path of the API.
func ListSets(namespace string, get func(path string, into any) error) ([]*members.Set, error) {
	var l Lists
	list := func(prefix, resource string, items any) error {
		if namespace != "" {
			prefix += "/namespaces/" + namespace
		}
		return get(prefix+"/"+resource, &struct{ Items any }{items})
	}
	err := cmp.Or(
		list("/api/v1", "pods", &l.Pods),
		list("/api/v1", "persistentvolumeclaims", &l.Claims),
		list("/apis/apps/v1", "statefulsets", &l.StatefulSets),
		list("/apis/policy/v1", "poddisruptionbudgets", &l.Budgets),
	)
	if err != nil {
		return nil, err
	}
	return l.Sets(), nil
}

// ApartWarning is "" unless a restore gives the members of a set data of different instants.
// chosen has the backups that the restore takes, also for other claims.
func ApartWarning(set *members.Set, chosen []volumebackup.Backup) string {
	sets := []*members.Set{set}
	var own []volumebackup.Backup
	restored := map[*members.Member]bool{}
	for _, b := range chosen {
		if _, m := members.Of(sets, b.Namespace, b.Claim); m != nil {
			own = append(own, b)
			restored[m] = true
		}
	}
	distance, together := volumebackup.Distance(own)
	if together || len(restored) < 2 {
		return ""
	}
	text := distance.Round(time.Second).String()
	if distance < time.Second { // the catalog has whole seconds
		text = "less than 1s"
	}
	return fmt.Sprintf("the members of %s were saved %s apart, not at one instant. If they replicate their data, "+
		"one may fail to rejoin the others: then give that one an empty volume", set, text)
}

// LastCut returns a backup of the newest instant, up to some backups, for which the catalog has all their claims.
func LastCut(chosen, catalog []volumebackup.Backup) (volumebackup.Backup, bool) {
	for _, candidate := range catalog {
		lacks := func(b volumebackup.Backup) bool {
			return !slices.ContainsFunc(catalog, func(other volumebackup.Backup) bool {
				return other.Cut == candidate.Cut && other.Owner() == b.Owner() && other.Revision <= b.Revision
			})
		}
		if candidate.Cut != "" && !slices.ContainsFunc(chosen, lacks) {
			return candidate, true
		}
	}
	return volumebackup.Backup{}, false
}

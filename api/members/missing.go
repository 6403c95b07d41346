package members

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// unusedClaims returns the claims that no pod of a controller uses, by namespace.
func unusedClaims(o Objects) map[string][]*corev1.PersistentVolumeClaim {
	used := map[[2]string]bool{}
	for _, pod := range o.Pods {
		if metav1.GetControllerOfNoCopy(pod) == nil || wire.PodFinished(pod) {
			continue
		}
		for _, claim := range wire.PersistentClaims(pod) {
			used[[2]string{pod.Namespace, claim}] = true
		}
	}
	unused := map[string][]*corev1.PersistentVolumeClaim{}
	for _, claim := range o.Claims {
		if claim.DeletionTimestamp == nil && !used[[2]string{claim.Namespace, claim.Name}] {
			unused[claim.Namespace] = append(unused[claim.Namespace], claim)
		}
	}
	return unused
}

// addMissing adds the members that have only their claims. Such a claim has the name of a present member's claim,
// with another number: data-db-2 beside data-db-0, or db-3-wal beside db-1-wal.
//
// An operator must own that claim. A StatefulSet keeps the claims of pods that it no longer wants, so it
// gets only as many members as it has replicas.
func (s *Set) addMissing(unused []*corev1.PersistentVolumeClaim, replicas int) {
	if len(s.Members) == 0 {
		return
	}
	model := s.Members[0]
	stem := strings.TrimRight(model.Name, "0123456789")
	isStatefulSet := s.Owner.Kind == "StatefulSet"
	missing := map[int]*Member{}
	for _, claim := range unused {
		number, matches := model.numberIn(claim.Name, stem)
		owner := metav1.GetControllerOfNoCopy(claim)
		owned := owner != nil && owner.UID == s.Owner.UID
		if !matches || !(isStatefulSet || owned) {
			continue
		}
		if missing[number] == nil {
			missing[number] = &Member{Name: stem + strconv.Itoa(number)}
		}
		missing[number].Claims = append(missing[number].Claims, claim.Name)
	}
	for _, number := range slices.Sorted(maps.Keys(missing)) {
		m := missing[number]
		present := slices.ContainsFunc(s.Members, func(other *Member) bool { return other.Name == m.Name })
		if !present && (!isStatefulSet || len(s.Members) < replicas) {
			slices.Sort(m.Claims)
			s.Members = append(s.Members, m)
		}
	}
}

// numberIn returns the number that a claim has in place of the member's. stem is the member's name without its number.
func (m *Member) numberIn(claim, stem string) (int, bool) {
	for _, own := range m.Claims {
		at := strings.LastIndex(own, m.Name)
		if at < 0 || stem == m.Name {
			continue
		}
		rest, hasPrefix := strings.CutPrefix(claim, own[:at]+stem)
		digits, hasSuffix := strings.CutSuffix(rest, own[at+len(m.Name):])
		number, err := strconv.Atoi(digits)
		if hasPrefix && hasSuffix && err == nil && number >= 0 && strconv.Itoa(number) == digits {
			return number, true
		}
	}
	return 0, false
}

package nsrestore

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
)

// A workload that --only names brings its claims, because a StatefulSet or an operator would make empty ones.
// For the same reason a custom object brings its Secrets: the restored data needs its old passwords.
// A workload also brings the Secrets, ConfigMaps and the account without which its pods cannot start.

// findNeeds returns the objects that come without being named, each with an object that needs it.
func (s *Saved) findNeeds() map[*object]*object {
	needs := map[*object]*object{}
	if len(s.only) == 0 {
		return needs
	}
	for _, o := range s.objects {
		root := s.namedOwner(o, map[types.UID]bool{})
		if root == nil || !mayRunPods(root) {
			continue
		}
		isOperatorsSecret := o.resource == "secrets" && root.isCustom()
		if o.resource == claims || isOperatorsSecret {
			needs[o] = root
		}
		if !mayRunPods(o) {
			continue
		}
		for _, other := range s.objects {
			isClaim := other.resource == claims && (usesClaim(o, other.GetName()) || isLabeledFor(other, o))
			if isClaim || (isSetting(other) && !s.isDerived(other) && refersTo(o.Object["spec"], other)) {
				needs[other] = root
			}
		}
	}
	maps.DeleteFunc(needs, func(o, _ *object) bool { return s.names(o) })
	return needs
}

// namedOwner returns the object itself or an owner at any level, if the request names one. Otherwise it returns nil.
func (s *Saved) namedOwner(o *object, visited map[types.UID]bool) *object {
	if s.names(o) {
		return o
	}
	visited[o.GetUID()] = true
	for _, ref := range o.GetOwnerReferences() {
		owner := s.byUID[ref.UID]
		if owner == nil || owner.GetNamespace() == "" || visited[ref.UID] {
			continue
		}
		if root := s.namedOwner(owner, visited); root != nil {
			return root
		}
	}
	return nil
}

// selectedSets returns the StatefulSets with claim templates that the restore or an operator would create.
func (s *Saved) selectedSets() (sets []*object) {
	for _, o := range s.objects {
		hasTemplates := o.resource == statefulSets && len(items(o.Unstructured, "spec", "volumeClaimTemplates")) > 0
		if hasTemplates && s.namedOwner(o, map[types.UID]bool{}) != nil {
			sets = append(sets, o)
		}
	}
	return sets
}

// mayRunPods is true for workloads and custom objects. An earlier revision of a workload runs none.
func mayRunPods(o *object) bool {
	return stageOf(o) == stageWorkloads || stageOf(o) == stageCustom || (o.resource == "replicasets.apps" && !isHistory(o))
}

func usesClaim(o *object, claim string) bool {
	_, fromTemplate := ordinalOf(o, claim)
	return fromTemplate || hasClaimName(o.Object["spec"], claim)
}

// hasClaimName searches at any depth, because each kind has its pod template in another place.
func hasClaimName(value any, claim string) bool {
	below := func(child any) bool { return hasClaimName(child, claim) }
	switch v := value.(type) {
	case map[string]any:
		return v["claimName"] == claim || slices.ContainsFunc(slices.Collect(maps.Values(v)), below)
	case []any:
		return slices.ContainsFunc(v, below)
	}
	return false
}

// references has the fields of a pod's spec that name an object, alone or in their own field name.
var references = map[string][]string{
	"secrets":         {"secretName", "secret", "secretRef", "secretKeyRef", "imagePullSecrets"},
	"configmaps":      {"configMap", "configMapRef", "configMapKeyRef"},
	"serviceaccounts": {"serviceAccountName"},
}

func isSetting(o *object) bool { return references[o.resource] != nil }

// refersTo searches at any depth, as hasClaimName does.
func refersTo(value any, setting *object) bool {
	switch v := value.(type) {
	case map[string]any:
		for field, child := range v {
			if (slices.Contains(references[setting.resource], field) && hasName(child, setting.GetName())) || refersTo(child, setting) {
				return true
			}
		}
	case []any:
		return slices.ContainsFunc(v, func(child any) bool { return refersTo(child, setting) })
	}
	return false
}

func hasName(reference any, name string) bool {
	switch v := reference.(type) {
	case map[string]any:
		return v["name"] == name
	case []any:
		return slices.ContainsFunc(v, func(child any) bool { return hasName(child, name) })
	}
	return reference == name
}

// isLabeledFor reports whether a claim has a label with the name of a custom object. Some operators set no owners.
func isLabeledFor(claim, o *object) bool {
	if !o.isCustom() || slices.Contains(groupsWithoutClaims, o.gvr().Group) {
		return false
	}
	return slices.Contains(slices.Collect(maps.Values(claim.GetLabels())), o.GetName())
}

// groupsWithoutClaims have routes, certificates and sources of Secrets, which often share an application's name.
var groupsWithoutClaims = []string{
	"gateway.networking.k8s.io", "cert-manager.io", "acme.cert-manager.io", "external-secrets.io", "bitnami.com",
}

// ordinalOf returns the ordinal of the pod for which a StatefulSet makes a claim of that name.
func ordinalOf(set *object, claim string) (ordinal int64, found bool) {
	if set.resource != statefulSets {
		return 0, false
	}
	for _, template := range items(set.Unstructured, "spec", "volumeClaimTemplates") {
		name := text(&unstructured.Unstructured{Object: template}, "metadata", "name")
		digits, hasPrefix := strings.CutPrefix(claim, name+"-"+set.GetName()+"-")
		if n, err := strconv.ParseUint(digits, 10, 31); hasPrefix && err == nil {
			return int64(n), true
		}
	}
	return 0, false
}

// createsClaim reports whether a StatefulSet creates that claim at once if it is missing.
func createsClaim(set *object, claim string) bool {
	ordinal, found := ordinalOf(set, claim)
	start := number(set.Unstructured, "spec", "ordinals", "start")
	return found && ordinal >= start && ordinal < start+number(set.Unstructured, "spec", "replicas")
}

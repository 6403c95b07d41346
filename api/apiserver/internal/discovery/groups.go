package discovery

import (
	"cmp"
	"slices"

	apidiscoveryv2 "k8s.io/api/apidiscovery/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/version"

	"github.com/shepherd-project/shepherd/api/resource"
)

// groupVersion is what one group version serves, in both forms of discovery.
type groupVersion struct {
	schema.GroupVersion
	plain      []metav1.APIResource
	aggregated []apidiscoveryv2.APIResourceDiscovery
	freshness  apidiscoveryv2.DiscoveryFreshness

	groupPriority, versionPriority int32
}

// Priorities as in Kubernetes, where APIServices compete with them.
const (
	builtinGroupPriority, builtinVersionPriority = 17000, 15
	customGroupPriority, customVersionPriority   = 1000, 100
)

// groupVersions sorts the kinds by group version, and those by priority. Built-in groups keep the
// order in which their kinds come. The core group stands apart.
func groupVersions(kinds []*resource.Kind, remote []Remote) (core groupVersion, groups []groupVersion) {
	all := []groupVersion{{GroupVersion: schema.GroupVersion{Version: "v1"}}}
	find := func(gv schema.GroupVersion) *groupVersion {
		for i := range all {
			if all[i].GroupVersion == gv {
				return &all[i]
			}
		}
		all = append(all, groupVersion{GroupVersion: gv})
		return &all[len(all)-1]
	}
	for _, k := range kinds {
		g := find(k.GVK.GroupVersion())
		g.groupPriority, g.versionPriority = builtinGroupPriority, builtinVersionPriority
		if k.Definition != nil {
			g.groupPriority, g.versionPriority = customGroupPriority, customVersionPriority
		}
		g.addKind(k)
	}
	for _, r := range remote {
		gv := schema.GroupVersion{Group: r.Group, Version: r.Version.Version}
		*find(gv) = groupVersion{
			GroupVersion: gv, aggregated: r.Version.Resources, freshness: r.Version.Freshness,
			groupPriority: r.GroupPriority, versionPriority: r.VersionPriority,
		}
	}
	slices.SortStableFunc(all[1:], func(a, b groupVersion) int {
		if a.groupPriority == b.groupPriority && a.groupPriority != builtinGroupPriority {
			return cmp.Compare(a.Group, b.Group)
		}
		return cmp.Compare(b.groupPriority, a.groupPriority)
	})
	return all[0], all[1:]
}

func (g *groupVersion) addKind(k *resource.Kind) {
	g.plain = append(g.plain, metav1.APIResource{
		Name: k.Resource, SingularName: k.Singular, Namespaced: k.Namespaced, Kind: k.GVK.Kind,
		Verbs: k.Verbs, ShortNames: k.ShortNames, Categories: k.Categories,
	})
	scope := apidiscoveryv2.ScopeCluster
	if k.Namespaced {
		scope = apidiscoveryv2.ScopeNamespace
	}
	entry := apidiscoveryv2.APIResourceDiscovery{
		Resource: k.Resource, ResponseKind: responseKind(k.GVK), Scope: scope, SingularResource: k.Singular,
		Verbs: k.Verbs, ShortNames: k.ShortNames, Categories: k.Categories,
	}
	for _, sub := range k.Subresources {
		plain := metav1.APIResource{Name: k.Resource + "/" + sub.Name, Namespaced: k.Namespaced, Kind: sub.GVK.Kind, Verbs: sub.Verbs}
		if sub.GVK.GroupVersion() != g.GroupVersion {
			plain.Group, plain.Version = sub.GVK.Group, sub.GVK.Version
		}
		g.plain = append(g.plain, plain)
		entry.Subresources = append(entry.Subresources, apidiscoveryv2.APISubresourceDiscovery{
			Subresource: sub.Name, ResponseKind: responseKind(sub.GVK), Verbs: sub.Verbs,
		})
	}
	g.aggregated = append(g.aggregated, entry)
}

func responseKind(gvk schema.GroupVersionKind) *metav1.GroupVersionKind {
	return &metav1.GroupVersionKind{Group: gvk.Group, Version: gvk.Version, Kind: gvk.Kind}
}

// apiGroups joins the versions of each group; the one that comes first is preferred.
func apiGroups(list []groupVersion) [][]groupVersion {
	var groups [][]groupVersion
	for _, gv := range list {
		i := slices.IndexFunc(groups, func(versions []groupVersion) bool { return versions[0].Group == gv.Group })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], gv)
	}
	for _, versions := range groups {
		slices.SortFunc(versions, func(a, b groupVersion) int {
			return cmp.Or(cmp.Compare(b.versionPriority, a.versionPriority), version.CompareKubeAwareVersionStrings(b.Version, a.Version))
		})
	}
	return groups
}

// aggregate is the aggregated document of some group versions.
func aggregate(list []groupVersion) *apidiscoveryv2.APIGroupDiscoveryList {
	doc := &apidiscoveryv2.APIGroupDiscoveryList{Items: []apidiscoveryv2.APIGroupDiscovery{}}
	for _, versions := range apiGroups(list) {
		group := apidiscoveryv2.APIGroupDiscovery{ObjectMeta: metav1.ObjectMeta{Name: versions[0].Group}}
		for _, gv := range versions {
			group.Versions = append(group.Versions, apidiscoveryv2.APIVersionDiscovery{
				Version: gv.Version, Resources: gv.aggregated, Freshness: cmp.Or(gv.freshness, apidiscoveryv2.DiscoveryFreshnessCurrent),
			})
		}
		doc.Items = append(doc.Items, group)
	}
	return doc
}

func apiGroupList(list []groupVersion) *metav1.APIGroupList {
	doc := &metav1.APIGroupList{Groups: []metav1.APIGroup{}}
	for _, versions := range apiGroups(list) {
		doc.Groups = append(doc.Groups, apiGroup(versions))
	}
	return doc
}

func apiGroup(versions []groupVersion) metav1.APIGroup {
	group := metav1.APIGroup{Name: versions[0].Group}
	for _, gv := range versions {
		group.Versions = append(group.Versions, metav1.GroupVersionForDiscovery{GroupVersion: gv.GroupVersion.String(), Version: gv.Version})
	}
	group.PreferredVersion = group.Versions[0]
	return group
}

package imports

import (
	"bytes"
	"maps"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

// builtinUsers are the built-in resources that can name an image, with their kinds.
var builtinUsers = map[string]string{
	"pods": "pod", "podtemplates": "podtemplate", "replicationcontrollers": "replicationcontroller",
	"deployments.apps": "deployment", "replicasets.apps": "replicaset", "statefulsets.apps": "statefulset",
	"daemonsets.apps": "daemonset", "controllerrevisions.apps": "controllerrevision",
	"jobs.batch": "job", "cronjobs.batch": "cronjob", "configmaps": "configmap", "secrets": "secret",
}

// uses has the objects that name each image, as KIND/NAME.
type uses map[imported.Name][]string

// usesIn returns the uses of a catalog's images.
func usesIn(d *resource.Decoder, view *fsm.View, namespace string, catalog imported.Catalog) (uses, error) {
	return new(search).run(d, view, namespace, catalog.Items)
}

// search finds uses. It caches the result for each object, so a repeated run decodes only what has changed.
// Not safe for concurrent use.
type search struct {
	// wanted has the names by the last part of their repository, which every use must contain.
	wanted map[string][]imported.Name
	found  map[fsm.Key]namesInObject
}

type namesInObject struct {
	revision uint64
	names    []imported.Name
}

// run reads the workloads, their kept revisions, the ConfigMaps, the Secrets and the custom objects of a namespace,
// or of the cluster for "". Custom objects that have no namespace count for every namespace.
func (s *search) run(d *resource.Decoder, view *fsm.View, namespace string, items []imported.Item) (uses, error) {
	wanted := map[string][]imported.Name{}
	for _, item := range items {
		base := path.Base(item.Repository)
		wanted[base] = append(wanted[base], namesOf(item)...)
	}
	cache := s.found
	if !maps.EqualFunc(wanted, s.wanted, slices.Equal) {
		cache = nil
	}
	s.wanted = wanted
	s.found = map[fsm.Key]namesInObject{}
	u := uses{}
	if len(items) == 0 {
		return u, nil
	}
	kinds := maps.Clone(builtinUsers)
	for definition := range view.List("customresourcedefinitions.apiextensions.k8s.io", "") {
		kinds[definition.Key.Name] = definition.Key.Name
	}
	for name, kind := range kinds {
		scope := namespace
		if isClusterScoped(view, name) {
			scope = ""
		}
		for o := range view.List(name, scope) {
			found := cache[o.Key]
			if found.revision != o.Modified {
				names, err := s.namesIn(d, o)
				if err != nil {
					return nil, err
				}
				found = namesInObject{o.Modified, names}
			}
			s.found[o.Key] = found
			user := kind + "/" + o.Key.Name
			if name == "secrets" && !isHelmRelease(o.Key) { // whoever lists the images may not list the Secrets
				user = "a secret"
			} else if scope != namespace {
				user = "one of " + kind
			}
			for _, image := range found.names {
				u[image] = append(u[image], user)
			}
		}
	}
	return u, nil
}

// isClusterScoped is false for a resource without objects.
func isClusterScoped(view *fsm.View, resource string) bool {
	for o := range view.List(resource, "") {
		return o.Key.Namespace == ""
	}
	return false
}

func (s *search) namesIn(d *resource.Decoder, o *fsm.Object) (names []imported.Name, err error) {
	text := o.Data
	if isHelmRelease(o.Key) {
		obj, err := d.Decode(o)
		if err != nil {
			return nil, err
		}
		text = helmRelease(obj.(*corev1.Secret))
	}
	for base, candidates := range s.wanted {
		if bytes.Contains(text, []byte(base)) {
			names = append(names, candidates...)
		}
	}
	if len(names) == 0 || o.Key == importlist.RecordKey {
		return nil, nil
	}
	obj, err := d.Decode(o)
	if err != nil {
		return nil, err
	}
	m := mentionsOf(obj)
	return slices.Clone(slices.DeleteFunc(names, func(name imported.Name) bool { return !m.has(name) })), nil
}

func isHelmRelease(key fsm.Key) bool {
	return key.Resource == "secrets" && strings.HasPrefix(key.Name, helmSecretPrefix)
}

// namesOf returns all names that give a pod an item's build.
func namesOf(item imported.Item) []imported.Name {
	if item.Tag == "" {
		return buildsOf(item)
	}
	return append(buildsOf(item), item.Name())
}

// buildsOf returns an item's names by digest.
func buildsOf(item imported.Item) []imported.Name {
	names := []imported.Name{item.Build()}
	for _, digest := range item.Manifests {
		names = append(names, imported.Name{Repository: item.Repository, Digest: digest})
	}
	return names
}

// has reports whether something names an item, by its tag or by a digest.
func (u uses) has(item imported.Item) bool {
	return slices.ContainsFunc(namesOf(item), func(name imported.Name) bool { return len(u[name]) > 0 })
}

// needing returns the objects that would lose their image without an item. A name by digest needs only one item of
// its build.
func (u uses) needing(item imported.Item, catalog imported.Catalog) []string {
	isLast := !slices.ContainsFunc(catalog.Items, func(other imported.Item) bool {
		return other.Build() == item.Build() && other.Tag != item.Tag
	})
	users := []string{}
	if item.Tag != "" {
		users = append(users, u[item.Name()]...)
	}
	if isLast {
		for _, build := range buildsOf(item) {
			users = append(users, u[build]...)
		}
	}
	slices.Sort(users)
	return slices.Compact(users)
}

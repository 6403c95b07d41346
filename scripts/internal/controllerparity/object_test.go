package controllerparity

import (
	"fmt"
	"strings"
)

// object is decoded JSON. Its methods take paths such as "status.phase", and return zero for what is missing.
type object map[string]any

func (o object) get(path string) any {
	var value any = map[string]any(o)
	for key := range strings.SplitSeq(path, ".") {
		fields, _ := value.(map[string]any)
		value = fields[key]
	}
	return value
}

func (o object) text(path string) string {
	if value := o.get(path); value != nil {
		return fmt.Sprint(value)
	}
	return ""
}

func (o object) number(path string) int {
	n, _ := o.get(path).(float64)
	return int(n)
}

func (o object) child(path string) object {
	fields, _ := o.get(path).(map[string]any)
	return fields
}

func (o object) list(path string) (items []object) {
	values, _ := o.get(path).([]any)
	for _, value := range values {
		fields, _ := value.(map[string]any)
		items = append(items, fields)
	}
	return items
}

func (o object) kind() string   { return o.text("kind") }
func (o object) name() string   { return o.text("metadata.name") }
func (o object) deleting() bool { return o.get("metadata.deletionTimestamp") != nil }

func (o object) label(key string) string {
	value, _ := o.child("metadata.labels")[key].(string)
	return value
}

func (o object) annotation(key string) string {
	value, _ := o.child("metadata.annotations")[key].(string)
	return value
}

// condition returns the condition of a type, or nil.
func (o object) condition(name string) object {
	for _, c := range o.list("status.conditions") {
		if c["type"] == name {
			return c
		}
	}
	return nil
}

// finished reports whether a pod has ended.
func (o object) finished() bool {
	phase := o.text("status.phase")
	return phase == "Succeeded" || phase == "Failed"
}

// image returns the tag of the first container of a pod's spec. It tells the templates of a sequence apart.
func (o object) image(spec string) string {
	for _, c := range o.list(spec + ".containers") {
		return strings.TrimPrefix(c.text("image"), repository)
	}
	return ""
}

// kind is a kind that the comparison observes.
type kind struct {
	api, resource string
	// global kinds have no namespace. The names of a sequence's objects start with its namespace instead.
	global bool
}

var kinds = map[string]kind{
	"ControllerRevision":      {api: "apps/v1", resource: "controllerrevisions"},
	"CronJob":                 {api: "batch/v1", resource: "cronjobs"},
	"DaemonSet":               {api: "apps/v1", resource: "daemonsets"},
	"Deployment":              {api: "apps/v1", resource: "deployments"},
	"EndpointSlice":           {api: "discovery.k8s.io/v1", resource: "endpointslices"},
	"Endpoints":               {api: "v1", resource: "endpoints"},
	"HorizontalPodAutoscaler": {api: "autoscaling/v2", resource: "horizontalpodautoscalers"},
	"Job":                     {api: "batch/v1", resource: "jobs"},
	"Namespace":               {api: "v1", resource: "namespaces", global: true},
	"Node":                    {api: "v1", resource: "nodes", global: true},
	"PersistentVolume":        {api: "v1", resource: "persistentvolumes", global: true},
	"PersistentVolumeClaim":   {api: "v1", resource: "persistentvolumeclaims"},
	"Pod":                     {api: "v1", resource: "pods"},
	"PodDisruptionBudget":     {api: "policy/v1", resource: "poddisruptionbudgets"},
	"ReplicaSet":              {api: "apps/v1", resource: "replicasets"},
	"ResourceQuota":           {api: "v1", resource: "resourcequotas"},
	"Service":                 {api: "v1", resource: "services"},
	"StatefulSet":             {api: "apps/v1", resource: "statefulsets"},
}

// path returns the URL path of the kind's objects in a namespace, or in all.
func (k kind) path(namespace string) string {
	path := "/apis/" + k.api
	if k.api == "v1" {
		path = "/api/v1"
	}
	if namespace != "" && !k.global {
		path += "/namespaces/" + namespace
	}
	return path + "/" + k.resource
}

func (k kind) groupResource() string {
	if group, _, ok := strings.Cut(k.api, "/"); ok {
		return k.resource + "." + group
	}
	return k.resource
}

// namespaceOf returns the namespace of the sequence that an object belongs to.
func namespaceOf(o object) string {
	if !kinds[o.kind()].global {
		return o.text("metadata.namespace")
	}
	namespace, _, _ := strings.Cut(o.name(), "-")
	return namespace
}

func ofKind(objects []object, kind string) (found []object) {
	for _, o := range objects {
		if o.kind() == kind {
			found = append(found, o)
		}
	}
	return found
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

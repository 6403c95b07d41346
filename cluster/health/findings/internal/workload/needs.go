package workload

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
)

// maxHosts limits what is kept of one template.
const maxHosts = 32

// hosts are the words of a pod template that may be the names of Services. The rest of its variables and
// arguments is not kept.
type hosts []string

// Source is a ConfigMap or a Secret that a template reads. Key is "" if it reads all keys.
type Source struct{ Resource, Name, Key string }

// Variable is a Source of a container's environment. The container reads it only when it starts.
type Variable struct {
	Source
	Container string
}

// maxVariables limits those of one template.
const maxVariables = 256

const configMaps, secrets = "configmaps", "secrets"

// These are the parts of a pod's spec that may have an address.
type (
	reference struct{ Name, Key string }
	container struct {
		Name          string
		Command, Args []string
		Env           []struct {
			Value     string
			ValueFrom struct{ ConfigMapKeyRef, SecretKeyRef reference }
		}
		EnvFrom []struct{ ConfigMapRef, SecretRef reference }
	}
	volume struct {
		ConfigMap reference
		Secret    struct{ SecretName string }
		Projected struct {
			Sources []struct{ ConfigMap, Secret reference }
		}
	}
)

func (s *podSpec) readContainer(c container) {
	for _, variable := range c.Env {
		s.hosts.scan(variable.Value, true)
		s.addVariable(c.Name, configMaps, variable.ValueFrom.ConfigMapKeyRef)
		s.addVariable(c.Name, secrets, variable.ValueFrom.SecretKeyRef)
	}
	for _, all := range c.EnvFrom {
		s.addVariable(c.Name, configMaps, all.ConfigMapRef)
		s.addVariable(c.Name, secrets, all.SecretRef)
	}
	for _, argument := range slices.Concat(c.Command, c.Args) {
		s.hosts.scan(argument, false)
	}
}

func (s *podSpec) addVariable(container, resource string, to reference) {
	s.addSource(resource, to)
	if to.Name != "" && len(s.variables) < maxVariables {
		s.variables = append(s.variables, Variable{Source{resource, to.Name, to.Key}, container})
	}
}

func (s *podSpec) addSource(resource string, to reference) {
	if to.Name != "" && len(s.sources) < maxHosts {
		s.sources = append(s.sources, Source{resource, to.Name, to.Key})
	}
}

// scan keeps the words that stand where an address has its host: after //, @ or =, or before a port. In a
// variable, the whole value and each part of a list count too.
func (h *hosts) scan(text string, isVariable bool) {
	inName := func(r rune) bool { return r == '-' || r == '.' || ('a' <= r && r <= 'z') || ('0' <= r && r <= '9') }
	for at := 0; at < len(text) && len(*h) < maxHosts; at++ {
		length := strings.IndexFunc(text[at:], func(r rune) bool { return !inName(r) })
		if length < 0 {
			length = len(text) - at
		}
		before, word, after := text[:at], strings.TrimSuffix(text[at:at+length], "."), text[at+length:]
		at += length
		beforePort := len(after) > 1 && after[0] == ':' && '0' <= after[1] && after[1] <= '9'
		isUser := strings.HasPrefix(after, "@") || (strings.HasPrefix(after, ":") && !beforePort)
		introduced := strings.HasSuffix(before, "//") || strings.HasSuffix(before, "@") || strings.HasSuffix(before, "=")
		listed := isVariable && (before == "" || strings.HasSuffix(before, ",")) && (after == "" || after[0] == ',')
		if (beforePort || listed || (introduced && !isUser)) && isHost(word) && !slices.Contains(*h, word) {
			*h = append(*h, strings.Clone(word))
		}
	}
}

func isHost(word string) bool {
	isNumber := strings.Trim(word, "0123456789.") == ""
	return !isNumber && len(validation.IsDNS1123Subdomain(word)) == 0
}

// servicesOf returns the Services to which a pod's search list could lead a host.
func servicesOf(host, namespace string) []types.NamespacedName {
	labels := strings.Split(host, ".")
	at := slices.Index(labels, "svc")
	if at >= 0 {
		labels = labels[:at]
	}
	switch n := len(labels); {
	case n == 1 && at < 0:
		return []types.NamespacedName{{Namespace: namespace, Name: labels[0]}}
	case n == 2 && at < 0: // SERVICE.NAMESPACE, or POD.SERVICE
		return []types.NamespacedName{{Namespace: labels[1], Name: labels[0]}, {Namespace: namespace, Name: labels[1]}}
	case n == 2, n == 3:
		return []types.NamespacedName{{Namespace: labels[n-1], Name: labels[n-2]}}
	}
	return nil
}

type workloadID struct{ kind, namespace, name string }

// names finds workloads by their names, and by those of their Services.
type names struct {
	byID      map[workloadID]*tally
	byService map[types.NamespacedName]*tally
}

func (s *survey) byName() *names {
	if s.names != nil {
		return s.names
	}
	s.names = &names{byID: map[workloadID]*tally{}, byService: map[types.NamespacedName]*tally{}}
	for _, t := range s.all {
		s.names.byID[workloadID{t.Kind, t.Namespace, t.Name}] = t
		if t.Kind == "Deployment" || t.Kind == "StatefulSet" {
			s.names.byService[types.NamespacedName{Namespace: t.Namespace, Name: t.Name}] = t
		}
	}
	for _, t := range s.all {
		if service := t.object.Spec.ServiceName; service != "" {
			s.names.byService[types.NamespacedName{Namespace: t.Namespace, Name: service}] = t
		}
	}
	return s.names
}

func (r Result) tallyOf(w *Workload) *tally {
	return r.survey.byName().byID[workloadID{w.Kind, w.Namespace, w.Name}]
}

func (r Result) specOf(w *Workload) *podSpec {
	switch t := r.tallyOf(w); {
	case t == nil:
		return &podSpec{}
	case t.Kind == "CronJob":
		return &t.object.Spec.JobTemplate.Spec.Template.Spec
	default:
		return &t.object.Spec.Template.Spec
	}
}

// Sources returns those of a workload's template.
func (r Result) Sources(w *Workload) []Source { return r.specOf(w).sources }

// Variables returns those of the template from which a pod was made, as far as that is known.
func (r Result) Variables(p *corev1.Pod) []Variable {
	t := r.survey.owner(p.Namespace, p.OwnerReferences)
	if t == nil {
		return nil
	}
	for _, set := range []revision{t.current, t.good, t.previous} {
		if set.template != nil && set.uid == ownerOf(p.OwnerReferences) {
			return set.template.Spec.variables
		}
	}
	return t.object.Spec.Template.Spec.variables
}

// RestartsAsItIs reports whether `rollout restart` replaces a workload's pods by pods of the template that runs now.
func (r Result) RestartsAsItIs(w *Workload) bool {
	t := r.tallyOf(w)
	if t == nil {
		return false
	}
	spec, status := &t.object.Spec, &t.object.Status
	isStuck := slices.ContainsFunc(status.Conditions, func(c condition) bool { return c.Type == "Progressing" && c.Status == "False" })
	return !spec.Paused && !isStuck && spec.UpdateStrategy.Type != "OnDelete"
}

// Needs returns the Services that a workload's template may name. Most of them do not exist.
func (r Result) Needs(w *Workload) []types.NamespacedName {
	return r.specOf(w).hosts.services(w.Namespace)
}

// maxScanned limits the bytes that are read of a workload's sources.
const maxScanned = 32 << 10

// ConfiguredNeeds is Needs for the values of the workload's sources. The result may hold parts of a Secret.
func (r Result) ConfiguredNeeds(w *Workload, read func(Source) map[string]string) []types.NamespacedName {
	var found hosts
	budget := maxScanned
	for _, source := range r.Sources(w) {
		values := read(source)
		for _, key := range slices.Sorted(maps.Keys(values)) {
			if value := values[key]; (source.Key == "" || source.Key == key) && len(value) <= budget {
				budget -= len(value)
				found.scan(value, true)
			}
		}
	}
	return found.services(w.Namespace)
}

func (h hosts) services(namespace string) (all []types.NamespacedName) {
	for _, host := range h {
		all = append(all, servicesOf(host, namespace)...)
	}
	return all
}

// BehindService returns the workload that has a Service's name, or nil. governed says that it is a StatefulSet
// that names the Service.
func (r Result) BehindService(service types.NamespacedName) (w *Workload, governed bool) {
	t := r.survey.byName().byService[service]
	if t == nil {
		return nil, false
	}
	return &t.Workload, t.object.Spec.ServiceName == service.Name
}

package workload

import (
	"encoding/json"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
)

// maxHosts limits what is kept of one template.
const maxHosts = 32

// hosts are the words of a pod template that may be the names of Services. The rest of its variables and
// arguments is not kept.
type hosts []string

// UnmarshalJSON takes a list of containers.
func (h *hosts) UnmarshalJSON(text []byte) error {
	var containers []struct {
		Command, Args []string
		Env           []struct{ Value string }
	}
	if err := json.Unmarshal(text, &containers); err != nil {
		return err
	}
	for _, c := range containers {
		for _, variable := range c.Env {
			h.scan(variable.Value, true)
		}
		for _, argument := range slices.Concat(c.Command, c.Args) {
			h.scan(argument, false)
		}
	}
	return nil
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
		if service := t.details.Spec.ServiceName; service != "" {
			s.names.byService[types.NamespacedName{Namespace: t.Namespace, Name: service}] = t
		}
	}
	return s.names
}

// Needs returns the Services that a workload's template may name. Most of them do not exist.
func (r Result) Needs(w *Workload) (services []types.NamespacedName) {
	t := r.survey.byName().byID[workloadID{w.Kind, w.Namespace, w.Name}]
	if t == nil {
		return nil
	}
	spec := &t.details.Spec
	for _, host := range slices.Concat(spec.Template.Spec.Containers, spec.JobTemplate.Spec.Template.Spec.Containers) {
		services = append(services, servicesOf(host, w.Namespace)...)
	}
	return services
}

// BehindService returns the workload that has a Service's name, or nil. governed says that it is a StatefulSet
// that names the Service.
func (r Result) BehindService(service types.NamespacedName) (w *Workload, governed bool) {
	t := r.survey.byName().byService[service]
	if t == nil {
		return nil, false
	}
	return &t.Workload, t.details.Spec.ServiceName == service.Name
}

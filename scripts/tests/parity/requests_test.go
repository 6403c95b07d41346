package parity

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/resource"
)

// suite is the requests of one file of responses: a kind's samples, or a scenario.
type suite struct {
	name  string
	steps []func(*session)
}

// session is a suite's run against one server.
type session struct {
	*testing.T
	*server
	namespace string
	results   []result
	// ignoreStatus: controllers inside kube-apiserver write it.
	ignoreStatus bool
}

// result is the response to the case "line name".
type result struct{ line, name, answer, text string }

func (s *session) note(line, name string, r response, facts []string) {
	s.results = append(s.results, result{line, name, strings.Join(append([]string{fmt.Sprint(r.code)}, facts...), " "), r.text()})
}

func (u suite) run(t *testing.T, on *server) []result {
	s := &session{T: t, server: on, namespace: strings.ToLower(u.name)}
	s.need(s.send("POST", "/api/v1/namespaces", object{"metadata": object{"name": s.namespace}}))
	s.need(s.send("POST", "/api/v1/namespaces/"+s.namespace+"/serviceaccounts", object{"metadata": object{"name": "default"}, "automountServiceAccountToken": false}))
	for _, step := range u.steps {
		step(s)
	}
	return s.results
}

func (s *session) need(r response) object {
	s.Helper()
	if !r.ok() {
		s.Fatalf("%d %s", r.code, r.text())
	}
	return r.body
}

func (s *session) collection(k *resource.Kind) string {
	path := "/apis/" + k.GVK.GroupVersion().String()
	if k.GVK.Group == "" {
		path = "/api/v1"
	}
	if k.Namespaced {
		path += "/namespaces/" + s.namespace
	}
	return path + "/" + k.Resource
}

type sample struct {
	kind   *resource.Kind
	name   string
	object object
	fields []field
}

// readSamples gives a field that no sample sets to the first one whose type has it.
func readSamples(t *testing.T) (samples []sample) {
	var objects []object
	if err := yaml.Unmarshal(must(os.ReadFile("testdata/samples.yaml")), &objects); err != nil {
		t.Fatal(err)
	}
	covered := map[string]bool{}
	for _, obj := range objects {
		u := unstructured.Unstructured{Object: obj}
		k := resource.ByKind(u.GroupVersionKind())
		if k == nil {
			t.Fatalf("%s is not served", u.GroupVersionKind())
		}
		fields := field{typ: reflect.TypeOf(k.New()).Elem(), value: obj}.below()
		for _, f := range fields {
			covered[f.id] = covered[f.id] || f.value != nil
		}
		samples = append(samples, sample{k, u.GetName(), obj, fields})
	}
	for i := range samples {
		samples[i].fields = slices.DeleteFunc(samples[i].fields, func(f field) bool {
			skip := f.value == nil && covered[f.id]
			covered[f.id] = true
			return skip
		})
	}
	return samples
}

const dryRun = "?dryRun=All"

func at(steps ...any) field { return field{steps: steps} }

// run takes the sample through its life. All variations are dry runs.
func (m sample) run(s *session) {
	s.ignoreStatus = false
	all := s.collection(m.kind)
	one := all + "/" + m.name
	manifest := at("status").with(m.object, nil)
	whole := func(name, verb, path string, body, from any) []string {
		r := s.send(verb, path, body)
		s.note(m.name+" "+name, "is", r, r.facts(from))
		return r.facts(from)
	}
	try := func(verb, path string, base object, usual []string, f field, v variation) {
		if sent := f.with(base, v.value); sent != nil {
			var facts []string
			r := s.send(verb, path+dryRun, sent)
			if r.ok() {
				facts = beyond(r.facts(sent), usual, f.String())
			}
			s.note(m.name+" "+f.String(), v.name, r, facts)
		}
	}
	vary := func(verb, path string, base object, usual []string) {
		status := strings.HasSuffix(path, "/status")
		for _, f := range m.fields {
			for _, v := range f.variations() {
				if status == (f.steps[0] == "status") && (status && v.name != "remove" || !status && v.update == (verb == "PUT")) {
					try(verb, path, base, usual, f, v)
				}
			}
		}
	}

	usual := whole("create", "POST", all+dryRun, manifest, manifest)
	vary("POST", all, manifest, usual)
	for _, v := range []variation{{name: "dots", value: "a.b"}, {name: "colon", value: "a:B"}, {name: "digit", value: "1a"}, {name: "long", value: strings.Repeat("a", 64)}} {
		try("POST", all, manifest, usual, at("metadata", "name"), v)
	}
	try("POST", all, manifest, usual, at("metadata", "finalizers"), variation{name: "bare", value: []any{"mine"}})
	whole("put absent", "PUT", one+dryRun, manifest, s.send("POST", all+dryRun, manifest).body)

	s.need(s.send("POST", all, manifest))
	stored := s.settled(m.kind, one)
	if settledBy[m.kind.GVK.Kind] != "" {
		s.ignoreStatus = true
		delete(stored, "status")
	}
	whole("create again", "POST", all+dryRun, manifest, stored)
	whole("put manifest", "PUT", one+dryRun, manifest, stored)
	whole("label", "MERGE", one+dryRun, object{"metadata": object{"labels": object{"new": "a"}}}, stored)
	whole("annotate", "MERGE", one+dryRun, object{"metadata": object{"annotations": object{"new": "a"}}}, stored)
	vary("PUT", one, stored, whole("put", "PUT", one+dryRun, stored, stored))

	if status := m.object["status"]; status != nil {
		sent := at("status").with(stored, status)
		vary("PUT", one+"/status", sent, whole("put status", "PUT", one+"/status"+dryRun, sent, sent))
		whole("label by status", "MERGE", one+"/status"+dryRun, object{"metadata": object{"labels": object{"new": "a"}}}, stored)
	}
	whole("delete", "DELETE", one, nil, stored)
}

var macros = strings.NewReplacer("$C", "containers: [{name: c, image: i}]", "$L", strings.Repeat("a", 1025),
	"$S", "accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}",
	"$T", "selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}")

// gadgets is the custom kind that a scenario defines.
var gadgets = &resource.Kind{GVK: schema.GroupVersionKind{Group: "example.com", Version: "v1", Kind: "Gadget"}, Resource: "gadgets", Namespaced: true}

// request sends a line of a scenario. A change is told from the object as it was before.
func (s *session) request(line string) {
	label, line, _ := strings.Cut(line, ": ")
	verb, line, _ := strings.Cut(line, " ")
	target, text, _ := strings.Cut(line, " ")
	path, _, _ := strings.Cut(target, "?")
	plural, name, _ := strings.Cut(path, "/")
	kinds := append(resource.Served(), gadgets)
	k := kinds[slices.IndexFunc(kinds, func(k *resource.Kind) bool { return k.Resource == plural })]
	prefix := strings.TrimSuffix(s.collection(k), plural)

	var body any
	if err := yaml.Unmarshal([]byte(macros.Replace(text)), &body); err != nil {
		s.Fatalf("%s: %v", label, err)
	}
	if verb == "DEFINE" {
		made := unstructured.Unstructured{Object: s.need(s.send("POST", prefix+target, body))}
		s.settled(k, prefix+target+"/"+made.GetName())
		return
	}
	if verb == "POST" || verb == "PUT" || verb == "APPLY" {
		u := unstructured.Unstructured{Object: body.(object)}
		u.SetGroupVersionKind(k.GVK)
		if name != "" {
			u.SetName(name)
		}
	}
	from := body
	if before := s.send("GET", prefix+path, nil); name != "" && before.ok() {
		from = before.body
	}
	r := s.send(verb, prefix+target, body)
	s.note(label, "is", r, r.facts(from))
}

func readSuites(t *testing.T) (suites []suite) {
	add := func(name string, step func(*session)) {
		if len(suites) == 0 || suites[len(suites)-1].name != name {
			suites = append(suites, suite{name: name})
		}
		last := &suites[len(suites)-1]
		last.steps = append(last.steps, step)
	}
	for _, m := range readSamples(t) {
		add(m.kind.GVK.Kind, m.run)
	}
	scenario := ""
	for line := range strings.SplitSeq(string(must(os.ReadFile("testdata/scenarios.txt"))), "\n") {
		if name, ok := strings.CutPrefix(line, "== "); ok {
			scenario = name
		} else if line != "" && line[0] != '#' {
			add(scenario, func(s *session) { s.request(line) })
		}
	}
	return suites
}

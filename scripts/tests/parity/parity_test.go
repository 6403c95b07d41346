package parity

import (
	"flag"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var record = flag.String("record", "", "directory with kube-apiserver and etcd: record their responses before comparing")

func TestSameAnswers(t *testing.T) {
	testenv.Long(t)
	var kubernetes *server
	if *record != "" {
		kubernetes = startKubernetes(t, *record)
	}
	shepherd, suites := startShepherd(t), readSuites(t)
	used := make([]int, len(differences))
	ran, cases, same := 0, 0, 0
	for _, u := range suites {
		t.Run(u.name, func(t *testing.T) {
			file := "testdata/answers/" + u.name + ".txt"
			if kubernetes != nil {
				writeAnswers(t, file, u.run(t, kubernetes))
			}
			recorded := readAnswers(t, file)
			for _, r := range u.run(t, shepherd) {
				key := r.line + " " + r.name
				want, ok := recorded[key]
				delete(recorded, key)
				cases++
				if !ok {
					t.Errorf("%s: no recorded response; run with -record", key)
				} else if r.answer == want {
					same++
				} else if i := slices.IndexFunc(differences, func(d difference) bool { return d.covers(u.name+" "+key, want, r) }); i >= 0 {
					used[i]++
				} else {
					t.Errorf("%s %s\nKubernetes: %s\nShepherd:   %s\n(%s)", u.name, key, want, r.answer, r.text)
				}
			}
			for key := range recorded {
				t.Errorf("%s: recorded, but not sent; run with -record", key)
			}
			ran++
		})
	}
	t.Logf("%d of %d responses are the same", same, cases)
	for i, d := range differences {
		t.Logf("%4d %s", used[i], d.what)
		if ran == len(suites) && used[i] == 0 && d.cases != "" {
			t.Errorf("no case shows this difference any more: %s", d.what)
		}
	}
}

func TestEveryKindHasASample(t *testing.T) {
	samples := readSamples(t)
	for _, k := range resource.Described() {
		if k.Supports("create") && !slices.ContainsFunc(samples, func(m sample) bool { return m.kind == k }) {
			t.Errorf("%s: add a sample to testdata/samples.yaml and run with -record", k.GVK)
		}
	}
}

// A struct that no sample has hides its fields from the test.
func TestSamplesReachEveryStruct(t *testing.T) {
	reached, absent := map[reflect.Type]bool{}, map[reflect.Type]string{}
	for _, m := range readSamples(t) {
		for _, f := range m.fields {
			typ := f.typ
			if typ.Kind() == reflect.Slice {
				typ = typ.Elem()
			}
			rejected := slices.ContainsFunc(resource.FieldEffects(), func(e resource.FieldEffect) bool {
				return e.Effect == "rejected" && len(e.Values) == 0 && (e.Type == typ.Name() || slices.Contains(e.Fields, fmt.Sprint(f.steps[len(f.steps)-1])))
			})
			if f.value != nil {
				reached[typ] = true
			} else if typ.Kind() == reflect.Struct && f.steps[0] != "status" && !rejected && len(field{typ: typ, value: object{}}.below()) > 0 {
				absent[typ] = m.kind.GVK.Kind + " " + f.String()
			}
		}
	}
	for typ, where := range absent {
		if !reached[typ] && !slices.Contains(unsampled, typ.Name()) {
			t.Errorf("no sample has a %s, as in %s; add one and run with -record", typ, where)
		}
	}
}

// unsampled are the structs that a new object cannot have, or that only the scenarios can compare.
// The recorded version lacks CgroupOptions.
var unsampled = []string{"EphemeralContainer", "ManagedFieldsEntry", "NodeConfigSource", "ExemptPriorityLevelConfiguration", "CgroupOptions"}

func writeAnswers(t *testing.T, file string, results []result) {
	var order []string
	lines := map[string]string{}
	for _, r := range results {
		if lines[r.line] == "" {
			order = append(order, r.line)
		}
		lines[r.line] += "\t" + r.name + " " + r.answer
		if r.text != "" && testing.Verbose() {
			t.Logf("Kubernetes on %s %s: %q", r.line, r.name, r.text)
		}
	}
	var text []byte
	for _, line := range order {
		text = append(text, line+lines[line]+"\n"...)
	}
	if err := os.WriteFile(file, text, 0o644); err != nil {
		t.Fatal(err)
	}
}

func readAnswers(t *testing.T, file string) map[string]string {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatalf("%v; run with -record", err)
	}
	answers := map[string]string{}
	for line := range strings.SplitSeq(string(text), "\n") {
		cells := strings.Split(line, "\t")
		for _, cell := range cells[1:] {
			name, answer, _ := strings.Cut(cell, " ")
			answers[cells[0]+" "+name] = answer
		}
	}
	return answers
}

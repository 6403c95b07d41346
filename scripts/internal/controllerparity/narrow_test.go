package controllerparity

import (
	"slices"
	"strings"
	"testing"
)

// These are the two clusters after Shepherd has replaced a crashing pod, in the format of the recording.
const (
	stuckStep = "> create StatefulSet/web {spec: {template: ok2, updateStrategy: {rollingUpdate: {partition: 1}}}}\n"

	stuckInKubernetes = `Step response=ok
Node/a
StatefulSet/web spec.replicas=2 readyReplicas=1
Pod/web-0 owners=[StatefulSet/web] image=ok0 ready=true
Pod/web-1 owners=[StatefulSet/web] image=crash1
Endpoints/web endpoints=[Pod/web-0::80:ready]`

	stuckInShepherd = `Step response=ok
Node/a
StatefulSet/web spec.replicas=2 readyReplicas=2
Pod/web-0 owners=[StatefulSet/web] image=ok0 ready=true
Pod/web-1 owners=[StatefulSet/web] image=ok2 ready=true
Endpoints/web endpoints=[Pod/web-0::80:ready]`
)

func TestDifferenceExcusesNothingElse(t *testing.T) {
	for name, test := range map[string]struct {
		// old is replaced in the step and in Shepherd's state, or else in that of Kubernetes.
		old, new, unexplained string
	}{
		"the difference alone":      {},
		"another object":            {"Node/a", "Node/a taints=x", "Node/a taints"},
		"a wrong count":             {"readyReplicas=2", "readyReplicas=3", "StatefulSet/web readyReplicas"},
		"another pod's endpoint":    {"80:ready", "80:", "Endpoints/web endpoints"},
		"a pod below the partition": {"image=ok0", "image=ok2", "Pod/web-0 image"},
		"a higher partition":        {"partition: 1", "partition: 2", "Pod/web-1 image"},
		"OnDelete":                  {"rollingUpdate: {partition: 1}", "type: OnDelete", "Pod/web-1 image"},
		"a wrong template":          {"image=ok2", "image=ok0", "Pod/web-1 image"},
		"a pod that only starts":    {"crash1", "starting1", "Pod/web-1 image"},
	} {
		t.Run(name, func(t *testing.T) {
			edit := strings.NewReplacer(test.old, test.new).Replace
			theirs := stuckInKubernetes
			if !strings.Contains(stuckInShepherd, test.old) {
				theirs = edit(theirs)
			}
			s, shepherd := parseTrace(edit(stuckStep) + strings.ReplaceAll(edit(stuckInShepherd), " ", "\t"))
			_, kubernetes := parseTrace(stuckStep + strings.ReplaceAll(theirs, " ", "\t"))
			got := ""
			if v := compare(s, kubernetes, shepherd); v.unexplained != nil {
				got = v.unexplained[0].key + " " + v.unexplained[0].field
			}
			if got != test.unexplained {
				t.Errorf("the first unexplained mismatch is %q, want %q", got, test.unexplained)
			}
		})
	}
}

func TestEachExcuseIsAListedDifference(t *testing.T) {
	var listed, excused []string
	for _, d := range Differences {
		listed = append(listed, d.Name)
	}
	for _, e := range excuses {
		excused = append(excused, e.difference)
	}
	slices.Sort(listed)
	slices.Sort(excused)
	if excused = slices.Compact(excused); !slices.Equal(listed, excused) {
		t.Errorf("the differences are\n%v\nbut the predicates are for\n%v", listed, excused)
	}
}

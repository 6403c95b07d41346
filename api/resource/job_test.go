package resource

import (
	"math/rand/v2"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"
)

func TestValidateJobs(t *testing.T) {
	const indexed = `completionMode: Indexed, completions: 5`
	for _, c := range []struct{ patch, want string }{
		{`spec: {completions: -1}`, `spec.completions: Invalid value: -1: must be greater than or equal to 0`},
		{`spec: {activeDeadlineSeconds: -1}`, `spec.activeDeadlineSeconds: Invalid value: -1`},
		{`spec: {completionMode: Some}`, `spec.completionMode: Unsupported value: "Some": supported values: "NonIndexed", "Indexed"`},
		{`spec: {completionMode: Indexed}`, ``},
		{`spec: {completionMode: Indexed, completions: null}`, `spec.completions: Required value: when completion mode is Indexed`},
		{`spec: {` + indexed + `, parallelism: 100001}`, `must be less than or equal to 100000 when completion mode is Indexed`},
		{`spec: {backoffLimitPerIndex: 1}`, `spec.backoffLimitPerIndex: Invalid value: 1: requires indexed completion mode`},
		{`spec: {` + indexed + `, maxFailedIndexes: 1}`, `spec.backoffLimitPerIndex: Required value: when maxFailedIndexes is specified`},
		{`spec: {` + indexed + `, backoffLimitPerIndex: 1, maxFailedIndexes: 6}`, `spec.maxFailedIndexes: Invalid value: 6: must be less than or equal to completions`},
		{`spec: {completionMode: Indexed, completions: 100001, backoffLimitPerIndex: 1}`, `spec.maxFailedIndexes: Required value: must be specified when completions is above 100000`},
		{`{metadata: {name: a-name-that-is-as-long-as-a-label-may-be-but-not-with-an-index-xx}, spec: {` + indexed + `}}`, `will not able to create pod with invalid DNS label`},
		{`spec: {template: {spec: {restartPolicy: Always}}}`, `spec.template.spec.restartPolicy: Required value: valid values: "OnFailure", "Never"`},
		{`spec: {template: {spec: {activeDeadlineSeconds: 5}}}`, ``},
		{`spec: {managedBy: example.com/other}`, ``},
		{`spec: {managedBy: other}`, `spec.managedBy: Invalid value: "other"`},
		{`spec: {scheduling: {disruptionMode: {}}}`, `spec.scheduling.disruptionMode: Forbidden: pod groups are not supported`},
		// The selector.
		{`spec: {selector: {matchLabels: {app: web}}}`, "spec.selector: Invalid value"},
		{`spec: {template: {metadata: {labels: {batch.kubernetes.io/job-name: other}}}}`, `spec.template.metadata.labels: Invalid value`},
		// The pod failure policy.
		{`spec: {podFailurePolicy: {rules: [{action: Ignore}]}}`, `specifying one of OnExitCodes and OnPodConditions is required`},
		{`spec: {podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [0]}}]}}`, `must not be 0 for the In operator`},
		{`spec: {podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [2, 1]}}]}}`, `must be ordered`},
		{`spec: {podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [1, 1]}}]}}`, `Duplicate value: 1`},
		{`spec: {podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {containerName: x, operator: In, values: [1]}}]}}`, `must be one of the container or initContainer names`},
		{`spec: {podFailurePolicy: {rules: [{action: FailIndex, onExitCodes: {operator: In, values: [1]}}]}}`, `requires the backoffLimitPerIndex to be set`},
		{`spec: {podFailurePolicy: {rules: []}, template: {spec: {restartPolicy: OnFailure}}}`, `only "Never" is supported when podFailurePolicy is specified`},
		{`spec: {podFailurePolicy: {rules: []}, podReplacementPolicy: TerminatingOrFailed}`, `spec.podReplacementPolicy: Unsupported value: "TerminatingOrFailed": supported values: "Failed"`},
		// The success policy.
		{`spec: {successPolicy: {rules: [{succeededCount: 1}]}}`, `requires indexed completion mode`},
		{`spec: {` + indexed + `, successPolicy: {rules: []}}`, `at least one rules must be specified`},
		{`spec: {` + indexed + `, successPolicy: {rules: [{}]}}`, `at least one of succeededCount or succeededIndexes must be specified`},
		{`spec: {` + indexed + `, successPolicy: {rules: [{succeededCount: 6}]}}`, `must be less than or equal to 5 (the number of specified completions)`},
		{`spec: {` + indexed + `, successPolicy: {rules: [{succeededIndexes: "1-2", succeededCount: 3}]}}`, `must be less than or equal to 2 (the number of indexes in the specified succeededIndexes field)`},
		{`spec: {` + indexed + `, successPolicy: {rules: [{succeededIndexes: "0,5"}]}}`, `error parsing succeededIndexes: too large index: "5"`},
	} {
		obj := patched(t, "jobs", c.patch).(*batchv1.Job)
		if c.want == `will not able to create pod with invalid DNS label` { // a new Job of this name
			obj.Spec.Selector, obj.Spec.Template.Labels = nil, nil
			jobKind.PrepareForCreate(obj)
		}
		expect(t, c.patch, jobKind.Validate(obj), c.want)
	}
}

func TestWhatMayChangeInAJob(t *testing.T) {
	for _, c := range []struct{ old, patch, want string }{
		{`{}`, `spec: {parallelism: 3, suspend: true, backoffLimit: 1, activeDeadlineSeconds: 5, ttlSecondsAfterFinished: 1}`, ``},
		{`{}`, `spec: {completions: 2}`, `spec.completions: Invalid value: 2: field is immutable`},
		{`spec: {completionMode: Indexed}`, `spec: {completions: 2, parallelism: 2}`, ``},
		{`{}`, `spec: {managedBy: example.com/other}`, `spec.managedBy: Invalid value: "example.com/other": field is immutable`},
		{`{}`, `spec: {template: {spec: {nodeSelector: {a: b}}}}`, `spec.template: Invalid value`},
		{`spec: {suspend: true}`, `spec: {template: {spec: {nodeSelector: {a: b}}}}`, ``},
		{`spec: {suspend: true}`, `spec: {template: {spec: {hostNetwork: true}}}`, `spec.template: Invalid value`},
	} {
		old := patched(t, "jobs", c.old)
		old.(*batchv1.Job).ResourceVersion = "7"
		updated := old.DeepCopyObject()
		if err := yaml.UnmarshalStrict([]byte(c.patch), updated); err != nil {
			t.Fatal(err)
		}
		jobKind.PrepareForUpdate(updated, old)
		expect(t, c.patch, updateErrors(jobKind, updated, old), c.want)
	}
}

// TestGeneratedSelector checks that a Job selects its own pods, unless manualSelector is set.
func TestGeneratedSelector(t *testing.T) {
	j := samples(t)["jobs"].(*batchv1.Job)
	if j.Spec.Selector.MatchLabels[batchv1.ControllerUidLabel] != string(j.UID) || j.Spec.Template.Labels["job-name"] != "sum" || j.Spec.Template.Labels["app"] != "web" {
		t.Errorf("selector %v, labels %v", j.Spec.Selector, j.Spec.Template.Labels)
	}
	manual := &batchv1.Job{Spec: batchv1.JobSpec{ManualSelector: ptr.To(true), Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"a": "b"}}}}
	jobKind.PrepareForCreate(manual)
	if len(manual.Spec.Selector.MatchLabels) != 1 || len(manual.Spec.Template.Labels) != 0 {
		t.Errorf("selector %v, labels %v", manual.Spec.Selector, manual.Spec.Template.Labels)
	}
}

func TestJobColumns(t *testing.T) {
	for _, c := range []struct {
		conditions []batchv1.JobConditionType
		deleted    bool
		want       string
	}{
		{nil, false, "Running"},
		{nil, true, "Terminating"},
		{[]batchv1.JobConditionType{batchv1.JobSuspended}, false, "Suspended"},
		{[]batchv1.JobConditionType{batchv1.JobFailureTarget}, false, "FailureTarget"},
		{[]batchv1.JobConditionType{batchv1.JobFailureTarget, batchv1.JobFailed}, true, "Failed"},
		{[]batchv1.JobConditionType{batchv1.JobSuccessCriteriaMet, batchv1.JobComplete}, false, "Complete"},
	} {
		j := &batchv1.Job{}
		if c.deleted {
			j.DeletionTimestamp = ptr.To(ago(0))
		}
		for _, kind := range c.conditions {
			j.Status.Conditions = append(j.Status.Conditions, batchv1.JobCondition{Type: kind, Status: corev1.ConditionTrue})
		}
		if got := jobState(j); got != c.want {
			t.Errorf("%v: %s, want %s", c.conditions, got, c.want)
		}
	}
	queue := &batchv1.Job{Spec: batchv1.JobSpec{Parallelism: ptr.To[int32](3)}, Status: batchv1.JobStatus{Succeeded: 1}}
	if got := jobCompletions(queue); got != "1/1 of 3" {
		t.Error(got)
	}
}

func TestIndexesText(t *testing.T) {
	for text, want := range map[string]string{"": "", "3": "3", "1,2": "1,2", "1-2": "1,2", "0-2,3,5": "0-3,5", "1,3-5,7": "1,3-5,7"} {
		x, err := ParseIndexes(text, 8)
		if err != nil || x.String() != want {
			t.Errorf("%q: %q, %v", text, x, err)
		}
	}
	for _, text := range []string{"8", "1-8", "2,1", "3-2", "-1", "1,1", "a", "1,", "1-2-3"} {
		if x, err := ParseIndexes(text, 8); err == nil || !strings.Contains(err.Error(), "index: ") {
			t.Errorf("%q gives %q: error %v", text, x, err)
		}
	}
}

// TestIndexesAreASet compares random sets with maps.
func TestIndexesAreASet(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 3))
	const size = 30
	for range 300 {
		var x, y Indexes
		a, b := map[int]bool{}, map[int]bool{}
		for range random.IntN(size) {
			i, j := random.IntN(size), random.IntN(size)
			x, y, a[i], b[j] = x.With(i), y.With(j), true, true
		}
		common, free := 0, size
		for i := size - 1; i >= 0; i-- {
			if a[i] && b[i] {
				common++
			}
			if !a[i] {
				free = i
			}
			if x.Has(i) != a[i] || x.Free(i) != free {
				t.Fatalf("%q: has %d: %v, free from there: %d, want %d", x, i, x.Has(i), x.Free(i), free)
			}
		}
		again, err := ParseIndexes(x.String(), size)
		if err != nil || again.String() != x.String() || x.Len() != len(a) || x.Common(y) != common || x.Below(size/2).Len() > size/2 {
			t.Fatalf("%q and %q: %d in common, want %d; %v", x, y, x.Common(y), common, err)
		}
	}
}

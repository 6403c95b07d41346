package resource

import (
	"fmt"
	"maps"
	"math"
	"strconv"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

var jobKind = define(
	Kind{
		GVK: batchv1.SchemeGroupVersion.WithKind("Job"), Resource: "jobs", Singular: "job",
		Categories: []string{"all"}, Namespaced: true, UnconditionalUpdate: true, OrphansByDefault: true,
	},
	func() *batchv1.Job { return &batchv1.Job{} },
	func() runtime.Object { return &batchv1.JobList{} },
	strategy[*batchv1.Job]{
		defaults: defaultJob,
		create: func(j *batchv1.Job) {
			j.Status = batchv1.JobStatus{}
			generateSelector(j)
		},
		update:               func(j, _ *batchv1.Job) { defaultJobLabels(j) },
		setStatus:            func(dst, src *batchv1.Job) { dst.Status = src.Status },
		spec:                 func(j *batchv1.Job) any { return j.Spec },
		validate:             validateJob,
		validateUpdate:       validateJobUpdate,
		validateStatusUpdate: validateJobStatusUpdate,
		fields: func(j *batchv1.Job) fields.Set {
			return fields.Set{"status.successful": strconv.Itoa(int(j.Status.Succeeded))}
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Status", "string", "Status of the job."),
			table.Column("Completions", "string", batchv1.JobStatus{}.SwaggerDoc()["succeeded"]),
			table.Column("Duration", "string", "Time required to complete the job."),
			table.AgeColumn,
			table.WideColumn("Containers", "string", "Names of each container in the template."),
			table.WideColumn("Images", "string", "Images referenced by each container in the template."),
			table.WideColumn("Selector", "string", batchv1.JobSpec{}.SwaggerDoc()["selector"]),
		},
		row: func(j *batchv1.Job, now time.Time) []any {
			containers, images := table.ContainerCells(j.Spec.Template.Spec.Containers)
			return []any{
				j.Name, jobState(j), jobCompletions(j), jobDuration(j, now), table.Age(j.CreationTimestamp, now),
				containers, images, metav1.FormatLabelSelector(j.Spec.Selector),
			}
		},
	},
)

// defaultBackoffLimit is how many pods of a Job may fail by default.
const defaultBackoffLimit = 6

func defaultJob(j *batchv1.Job) {
	s := &j.Spec
	if s.Completions == nil && s.Parallelism == nil {
		s.Completions = ptr.To[int32](1)
	}
	defaults.Pointer(&s.Parallelism, 1)
	if s.BackoffLimitPerIndex != nil {
		defaults.Pointer(&s.BackoffLimit, math.MaxInt32)
	}
	defaults.Pointer(&s.BackoffLimit, defaultBackoffLimit)
	defaults.Pointer(&s.CompletionMode, batchv1.NonIndexedCompletion)
	defaults.Pointer(&s.Suspend, false)
	defaults.Pointer(&s.ManualSelector, false)
	if s.PodFailurePolicy != nil {
		defaults.Pointer(&s.PodReplacementPolicy, batchv1.Failed)
	}
	defaults.Pointer(&s.PodReplacementPolicy, batchv1.TerminatingOrFailed)
	defaultFailurePolicy(s.PodFailurePolicy)
	podspec.Default(&s.Template.Spec)
}

func defaultFailurePolicy(p *batchv1.PodFailurePolicy) {
	if p == nil {
		return
	}
	for i := range p.Rules {
		for j := range p.Rules[i].OnPodConditions {
			defaults.Value(&p.Rules[i].OnPodConditions[j].Status, corev1.ConditionTrue)
		}
	}
}

// jobLabels returns the labels that identify the pods of a Job. The names without a prefix are the
// legacy ones.
func jobLabels(j *batchv1.Job) map[string]string {
	return map[string]string{
		batchv1.ControllerUidLabel: string(j.UID), "controller-uid": string(j.UID),
		batchv1.JobNameLabel: j.Name, "job-name": j.Name,
	}
}

// generateSelector makes a new Job select only its own pods. Values that the client set are kept, so
// that validation can reject them.
func generateSelector(j *batchv1.Job) {
	s := &j.Spec
	if !ptr.Deref(s.ManualSelector, false) {
		labels := jobLabels(j)
		maps.Copy(labels, s.Template.Labels)
		s.Template.Labels = labels
		if s.Selector == nil {
			s.Selector = &metav1.LabelSelector{MatchLabels: map[string]string{batchv1.ControllerUidLabel: string(j.UID)}}
		}
	}
	defaultJobLabels(j)
}

func defaultJobLabels(j *batchv1.Job) {
	if len(j.Labels) == 0 {
		j.Labels = maps.Clone(j.Spec.Template.Labels)
	}
}

// JobIs reports whether a condition of a Job is true.
func JobIs(j *batchv1.Job, condition batchv1.JobConditionType) bool {
	for i := range j.Status.Conditions {
		if c := &j.Status.Conditions[i]; c.Type == condition {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

// jobState returns the Status column: the first true condition, in order of importance.
func jobState(j *batchv1.Job) string {
	for _, c := range []batchv1.JobConditionType{
		batchv1.JobComplete, batchv1.JobFailed, "Terminating", batchv1.JobSuspended, batchv1.JobFailureTarget, batchv1.JobSuccessCriteriaMet,
	} {
		if JobIs(j, c) || c == "Terminating" && j.DeletionTimestamp != nil {
			return string(c)
		}
	}
	return "Running"
}

func jobCompletions(j *batchv1.Job) string {
	parallelism := ptr.Deref(j.Spec.Parallelism, 0)
	switch {
	case j.Spec.Completions != nil:
		return fmt.Sprintf("%d/%d", j.Status.Succeeded, *j.Spec.Completions)
	case parallelism > 1:
		return fmt.Sprintf("%d/1 of %d", j.Status.Succeeded, parallelism)
	}
	return fmt.Sprintf("%d/1", j.Status.Succeeded)
}

func jobDuration(j *batchv1.Job, now time.Time) string {
	switch {
	case j.Status.StartTime == nil:
		return ""
	case j.Status.CompletionTime != nil:
		now = j.Status.CompletionTime.Time
	}
	return duration.HumanDuration(now.Sub(j.Status.StartTime.Time))
}

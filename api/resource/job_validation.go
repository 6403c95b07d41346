package resource

import (
	"fmt"
	"math"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

// Limits of Jobs, as in Kubernetes.
const (
	maxIndexedParallelism      = 100_000
	maxIndexesWithRetries      = 100_000 // with backoffLimitPerIndex and without maxFailedIndexes
	maxFailedIndexesOfLargeJob = 10_000  // with more completions than maxIndexesWithRetries
)

func isIndexed(s *batchv1.JobSpec) bool {
	return ptr.Deref(s.CompletionMode, "") == batchv1.IndexedCompletion
}

func validateJob(j *batchv1.Job) field.ErrorList {
	errs := validateSelector(j.Spec.Selector, &j.Spec.Template, "job")
	errs = append(errs, validateGeneratedSelector(j)...)
	errs = append(errs, validateJobSpec(&j.Spec, specPath)...)
	if n := ptr.Deref(j.Spec.Completions, 0); isIndexed(&j.Spec) && n > 0 {
		host := fmt.Sprintf("%s-%d", j.Name, n-1)
		if bad := validation.IsDNS1123Label(host); len(bad) > 0 {
			errs = append(errs, field.Invalid(metadataPath.Child("name"), j.Name,
				fmt.Sprintf("will not able to create pod with invalid DNS label: %s", host)))
		}
	}
	return errs
}

// validateGeneratedSelector rejects the labels of another Job, which a copied manifest has.
func validateGeneratedSelector(j *batchv1.Job) field.ErrorList {
	if ptr.Deref(j.Spec.ManualSelector, false) || j.Spec.Selector == nil {
		return nil
	}
	var errs field.ErrorList
	own := jobLabels(j)
	at := specPath.Child("template", "metadata", "labels")
	for _, name := range []string{batchv1.ControllerUidLabel, batchv1.JobNameLabel} {
		if j.Spec.Template.Labels[name] != own[name] {
			errs = append(errs, field.Invalid(at, j.Spec.Template.Labels, fmt.Sprintf("must be '%s'", own[name])))
		}
	}
	if selector, err := metav1.LabelSelectorAsSelector(j.Spec.Selector); err == nil && !selector.Matches(labels.Set(own)) {
		errs = append(errs, field.Invalid(specPath.Child("selector"), j.Spec.Selector, "`selector` not auto-generated"))
	}
	return errs
}

// validateJobSpec checks what Jobs and the templates of CronJobs have in common.
func validateJobSpec(s *batchv1.JobSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	for _, n := range []struct {
		name  string
		value *int32
	}{
		{"parallelism", s.Parallelism}, {"completions", s.Completions}, {"backoffLimit", s.BackoffLimit},
		{"backoffLimitPerIndex", s.BackoffLimitPerIndex}, {"maxFailedIndexes", s.MaxFailedIndexes},
		{"ttlSecondsAfterFinished", s.TTLSecondsAfterFinished},
	} {
		errs = append(errs, validate.NonNegative(int64(ptr.Deref(n.value, 0)), path.Child(n.name))...)
	}
	errs = append(errs, validate.NonNegative(ptr.Deref(s.ActiveDeadlineSeconds, 0), path.Child("activeDeadlineSeconds"))...)
	if s.CompletionMode != nil {
		errs = append(errs, validate.OneOf(*s.CompletionMode, []batchv1.CompletionMode{batchv1.NonIndexedCompletion, batchv1.IndexedCompletion}, path.Child("completionMode"))...)
	}
	errs = append(errs, validateIndexedSpec(s, path)...)
	errs = append(errs, validateJobTemplate(s, path.Child("template"))...)
	if s.PodFailurePolicy != nil {
		errs = append(errs, validateFailurePolicy(s, path.Child("podFailurePolicy"))...)
	}
	if s.SuccessPolicy != nil && isIndexed(s) {
		errs = append(errs, validateSuccessPolicy(s, path.Child("successPolicy"))...)
	}
	if s.PodReplacementPolicy != nil {
		known := []batchv1.PodReplacementPolicy{batchv1.Failed, batchv1.TerminatingOrFailed}
		if s.PodFailurePolicy != nil {
			known = known[:1]
		}
		errs = append(errs, validate.OneOf(*s.PodReplacementPolicy, known, path.Child("podReplacementPolicy"))...)
	}
	return append(errs, validateManagedBy(s.ManagedBy, path.Child("managedBy"))...)
}

func validateIndexedSpec(s *batchv1.JobSpec, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	tooHigh := func(name string, n *int32, maximum int32, why string) {
		if n != nil && *n > maximum {
			errs = append(errs, field.Invalid(path.Child(name), *n, "must be less than or equal to "+why))
		}
	}
	if !isIndexed(s) {
		const why = "requires indexed completion mode"
		if s.BackoffLimitPerIndex != nil {
			errs = append(errs, field.Invalid(path.Child("backoffLimitPerIndex"), *s.BackoffLimitPerIndex, why))
		}
		if s.MaxFailedIndexes != nil {
			errs = append(errs, field.Invalid(path.Child("maxFailedIndexes"), *s.MaxFailedIndexes, why))
		}
		if s.SuccessPolicy != nil {
			errs = append(errs, field.Invalid(path.Child("successPolicy"), *s.SuccessPolicy, why))
		}
		return errs
	}
	if s.Completions == nil {
		return append(errs, field.Required(path.Child("completions"), fmt.Sprintf("when completion mode is %s", batchv1.IndexedCompletion)))
	}
	tooHigh("parallelism", s.Parallelism, maxIndexedParallelism, fmt.Sprintf("%d when completion mode is Indexed", maxIndexedParallelism))
	tooHigh("maxFailedIndexes", s.MaxFailedIndexes, *s.Completions, "completions")
	switch {
	case s.BackoffLimitPerIndex == nil && s.MaxFailedIndexes != nil:
		errs = append(errs, field.Required(path.Child("backoffLimitPerIndex"), "when maxFailedIndexes is specified"))
	case s.BackoffLimitPerIndex == nil || *s.Completions <= maxIndexesWithRetries:
	case s.MaxFailedIndexes == nil:
		errs = append(errs, field.Required(path.Child("maxFailedIndexes"), fmt.Sprintf("must be specified when completions is above %d", maxIndexesWithRetries)))
	default:
		why := fmt.Sprintf("%d when completions are above %d and used with backoff limit per index", maxFailedIndexesOfLargeJob, maxIndexesWithRetries)
		tooHigh("parallelism", s.Parallelism, maxFailedIndexesOfLargeJob, why)
		tooHigh("maxFailedIndexes", s.MaxFailedIndexes, maxFailedIndexesOfLargeJob, why)
	}
	return errs
}

func validateJobTemplate(s *batchv1.JobSpec, path *field.Path) field.ErrorList {
	errs := append(podspec.ValidateTemplate(&s.Template, path), podspec.ForbidFence(&s.Template.ObjectMeta, path.Child("metadata"))...)
	at, policy := path.Child("spec", "restartPolicy"), s.Template.Spec.RestartPolicy
	switch {
	case policy == corev1.RestartPolicyAlways || policy == "":
		errs = append(errs, field.Required(at, `valid values: "OnFailure", "Never"`))
	case policy != corev1.RestartPolicyNever && s.PodFailurePolicy != nil:
		errs = append(errs, field.Invalid(at, policy, `only "Never" is supported when podFailurePolicy is specified`))
	}
	return errs
}

func validateManagedBy(name *string, path *field.Path) field.ErrorList {
	if name == nil {
		return nil
	}
	errs := validation.IsDomainPrefixedPath(path, *name)
	if len(*name) > maxManagedBy {
		errs = append(errs, field.TooLong(path, *name, maxManagedBy))
	}
	return errs
}

// maxManagedBy is the length limit of spec.managedBy.
const maxManagedBy = 63

func validateJobUpdate(n, o *batchv1.Job) field.ErrorList {
	var errs field.ErrorList
	keep := func(name string, now, was any) {
		errs = append(errs, apivalidation.ValidateImmutableField(now, was, specPath.Child(name))...)
	}
	a, b := &n.Spec, &o.Spec
	together := isIndexed(a) && isIndexed(b) && apiequality.Semantic.DeepEqual(a.Completions, a.Parallelism)
	if !together { // an elastic indexed Job changes both together
		keep("completions", a.Completions, b.Completions)
	}
	keep("selector", a.Selector, b.Selector)
	keep("completionMode", a.CompletionMode, b.CompletionMode)
	keep("podFailurePolicy", a.PodFailurePolicy, b.PodFailurePolicy)
	keep("successPolicy", a.SuccessPolicy, b.SuccessPolicy)
	keep("backoffLimitPerIndex", a.BackoffLimitPerIndex, b.BackoffLimitPerIndex)
	keep("managedBy", a.ManagedBy, b.ManagedBy)
	keep("template", a.Template, immutableTemplate(n, o))
	return errs
}

// immutableTemplate returns the template that the new Job must have: the old one, with the mutable
// fields of the new one. Scheduling directives, resources, labels and annotations are mutable while
// the Job is suspended.
func immutableTemplate(n, o *batchv1.Job) corev1.PodTemplateSpec {
	template := *o.Spec.Template.DeepCopy()
	if !ptr.Deref(o.Spec.Suspend, false) || o.Status.StartTime != nil && !JobIs(o, batchv1.JobSuspended) {
		return template
	}
	to, from := &template.Spec, &n.Spec.Template.Spec
	template.Labels, template.Annotations = n.Spec.Template.Labels, n.Spec.Template.Annotations
	to.NodeSelector, to.Affinity, to.Tolerations, to.SchedulingGates = from.NodeSelector, from.Affinity, from.Tolerations, from.SchedulingGates
	for i := range min(len(to.Containers), len(from.Containers)) {
		to.Containers[i].Resources = from.Containers[i].Resources
	}
	for i := range min(len(to.InitContainers), len(from.InitContainers)) {
		to.InitContainers[i].Resources = from.InitContainers[i].Resources
	}
	return template
}

func validateJobStatusUpdate(n, _ *batchv1.Job) field.ErrorList {
	s, status := &n.Status, field.NewPath("status")
	var errs field.ErrorList
	for _, count := range []statusCount{
		{"active", s.Active}, {"succeeded", s.Succeeded}, {"failed", s.Failed}, {"ready", ptr.Deref(s.Ready, 0)}, {"terminating", ptr.Deref(s.Terminating, 0)},
	} {
		errs = append(errs, validate.NonNegative(int64(count.value), status.Child(count.name))...)
	}
	if JobIs(n, batchv1.JobComplete) && JobIs(n, batchv1.JobFailed) {
		errs = append(errs, field.Invalid(status.Child("conditions"), field.OmitValueType{}, "cannot set Complete=True and Failed=true conditions"))
	}
	if !isIndexed(&n.Spec) {
		return errs
	}
	parse := func(name, text string) {
		if _, err := ParseIndexes(text, math.MaxInt32); err != nil { // a Job that was scaled down may have indexes above its completions
			errs = append(errs, field.Invalid(status.Child(name), text, "error parsing "+name+": "+err.Error()))
		}
	}
	parse("completedIndexes", s.CompletedIndexes)
	parse("failedIndexes", ptr.Deref(s.FailedIndexes, ""))
	return errs
}

// validateJobStatusStrictly has the rules of Kubernetes that only give warnings here.
func validateJobStatusStrictly(j *batchv1.Job) (errs field.ErrorList) {
	s, path := &j.Status, field.NewPath("status")
	if s.CompletionTime != nil && !JobIs(j, batchv1.JobComplete) {
		errs = append(errs, field.Invalid(path.Child("completionTime"), s.CompletionTime, "cannot set completionTime when there is no Complete=True condition"))
	}
	if ready := ptr.Deref(s.Ready, 0); ready > s.Active {
		errs = append(errs, field.Invalid(path.Child("ready"), ready, "cannot set more ready pods than active"))
	}
	completed, badCompleted := ParseIndexes(s.CompletedIndexes, math.MaxInt32)
	failed, badFailed := ParseIndexes(ptr.Deref(s.FailedIndexes, ""), math.MaxInt32)
	if badCompleted == nil && badFailed == nil && completed.Common(failed) > 0 {
		errs = append(errs, field.Invalid(path.Child("failedIndexes"), s.FailedIndexes, "failedIndexes and completedIndexes overlap"))
	}
	if u := s.UncountedTerminatedPods; u != nil {
		uids, at := slices.Concat(u.Succeeded, u.Failed), path.Child("uncountedTerminatedPods")
		if slices.Contains(uids, "") || len(validate.Duplicates(uids, validate.Identity)) > 0 {
			errs = append(errs, field.Invalid(at, u, "UIDs must be unique and not empty"))
		}
	}
	return errs
}

package resource

import (
	"time"

	batchv1 "k8s.io/api/batch/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var cronJobKind = define(
	Kind{
		GVK: batchv1.SchemeGroupVersion.WithKind("CronJob"), Resource: "cronjobs", Singular: "cronjob",
		ShortNames: []string{"cj"}, Categories: []string{"all"}, Namespaced: true, UnconditionalUpdate: true,
	},
	func() *batchv1.CronJob { return &batchv1.CronJob{} },
	func() runtime.Object { return &batchv1.CronJobList{} },
	strategy[*batchv1.CronJob]{
		defaults:  defaultCronJob,
		create:    func(c *batchv1.CronJob) { c.Status = batchv1.CronJobStatus{} },
		setStatus: func(dst, src *batchv1.CronJob) { dst.Status = src.Status },
		spec:      func(c *batchv1.CronJob) any { return c.Spec },
		validate:  validateCronJob,
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Schedule", "string", batchv1.CronJobSpec{}.SwaggerDoc()["schedule"]),
			table.Column("Timezone", "string", batchv1.CronJobSpec{}.SwaggerDoc()["timeZone"]),
			table.Column("Suspend", "boolean", batchv1.CronJobSpec{}.SwaggerDoc()["suspend"]),
			table.Column("Active", "integer", batchv1.CronJobStatus{}.SwaggerDoc()["active"]),
			table.Column("Last Schedule", "string", batchv1.CronJobStatus{}.SwaggerDoc()["lastScheduleTime"]),
			table.AgeColumn,
			table.WideColumn("Containers", "string", "Names of each container in the template."),
			table.WideColumn("Images", "string", "Images referenced by each container in the template."),
			table.WideColumn("Selector", "string", batchv1.JobSpec{}.SwaggerDoc()["selector"]),
		},
		row: func(c *batchv1.CronJob, now time.Time) []any {
			last := table.None
			if c.Status.LastScheduleTime != nil {
				last = table.Age(*c.Status.LastScheduleTime, now)
			}
			job := &c.Spec.JobTemplate.Spec
			containers, images := table.ContainerCells(job.Template.Spec.Containers)
			return []any{
				c.Name, c.Spec.Schedule, table.OrNone(ptr.Deref(c.Spec.TimeZone, "")), ptr.Deref(c.Spec.Suspend, false), int64(len(c.Status.Active)), last,
				table.Age(c.CreationTimestamp, now), containers, images, metav1.FormatLabelSelector(job.Selector),
			}
		},
	},
)

// The default numbers of finished Jobs that a CronJob keeps.
const (
	defaultSuccessfulJobsHistory = 3
	defaultFailedJobsHistory     = 1
)

func defaultCronJob(c *batchv1.CronJob) {
	s := &c.Spec
	defaults.Value(&s.ConcurrencyPolicy, batchv1.AllowConcurrent)
	defaults.Pointer(&s.Suspend, false)
	defaults.Pointer(&s.SuccessfulJobsHistoryLimit, defaultSuccessfulJobsHistory)
	defaults.Pointer(&s.FailedJobsHistoryLimit, defaultFailedJobsHistory)
	defaultFailurePolicy(s.JobTemplate.Spec.PodFailurePolicy)
	podspec.Default(&s.JobTemplate.Spec.Template.Spec)
}

// maxCronJobName leaves space for the timestamp suffix in the names of its Jobs.
const maxCronJobName = 52

func validateCronJob(c *batchv1.CronJob) field.ErrorList {
	s := &c.Spec
	var errs field.ErrorList
	if len(c.Name) > maxCronJobName {
		errs = append(errs, field.Invalid(metadataPath.Child("name"), c.Name, "must be no more than 52 characters"))
	}
	if s.Schedule == "" {
		errs = append(errs, field.Required(specPath.Child("schedule"), ""))
	} else if _, err := parseCronSpec(s.Schedule); err != nil {
		errs = append(errs, field.Invalid(specPath.Child("schedule"), s.Schedule, err.Error()))
	}
	if _, err := parseTimeZone(s.TimeZone); err != nil {
		errs = append(errs, field.Invalid(specPath.Child("timeZone"), *s.TimeZone, err.Error()))
	}
	errs = append(errs, validate.NonNegative(ptr.Deref(s.StartingDeadlineSeconds, 0), specPath.Child("startingDeadlineSeconds"))...)
	errs = append(errs, validate.NonNegative(int64(ptr.Deref(s.SuccessfulJobsHistoryLimit, 0)), specPath.Child("successfulJobsHistoryLimit"))...)
	errs = append(errs, validate.NonNegative(int64(ptr.Deref(s.FailedJobsHistoryLimit, 0)), specPath.Child("failedJobsHistoryLimit"))...)
	policies := []batchv1.ConcurrencyPolicy{batchv1.AllowConcurrent, batchv1.ForbidConcurrent, batchv1.ReplaceConcurrent}
	errs = append(errs, validate.OneOf(s.ConcurrencyPolicy, policies, specPath.Child("concurrencyPolicy"))...)

	path, job := specPath.Child("jobTemplate", "spec"), &s.JobTemplate.Spec
	if job.Selector != nil {
		errs = append(errs, field.Invalid(path.Child("selector"), job.Selector, "`selector` will be auto-generated"))
	}
	if ptr.Deref(job.ManualSelector, false) {
		errs = append(errs, field.NotSupported(path.Child("manualSelector"), true, []string{"nil", "false"}))
	}
	return append(errs, validateJobSpec(job, path)...)
}

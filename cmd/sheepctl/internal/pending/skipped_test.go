package pending

import (
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

func TestSkippedRuns(t *testing.T) {
	for _, c := range []struct{ since, until, want string }{
		{"", "2026-05-03T08:00:00Z", ""},
		{"2026-05-01T06:00:00Z", "2026-05-02T08:00:00Z", "cronjob shop/billing skips its run of 2026-05-02T06:00:00Z. " +
			"To make up for that, run `sheepctl create job -n shop billing-r29628360 --from=cronjob/billing`"},
		{"2026-05-01T06:00:00Z", "2026-05-04T08:00:00Z", "cronjob shop/billing skips 3 runs from 2026-05-02T06:00:00Z to 2026-05-04T06:00:00Z."},
	} {
		cron := batchv1.CronJob{Spec: batchv1.CronJobSpec{Schedule: "0 6 * * *", TimeZone: new("UTC")}}
		cron.Namespace, cron.Name = "shop", "billing"
		cron.Annotations = map[string]string{resource.AnnotationSkippedSince: c.since, resource.AnnotationScheduleChanged: c.until}
		got := strings.Join(SkippedRuns([]batchv1.CronJob{cron}), "\n")
		if !strings.HasPrefix(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}

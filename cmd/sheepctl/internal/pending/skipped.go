package pending

import (
	"fmt"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// maxCounted limits the search for skipped times.
const maxCounted = 1000

// SkippedRuns describes the scheduled times that each CronJob has given up after a restore.
func SkippedRuns(cronJobs []batchv1.CronJob) (lines []string) {
	for i := range cronJobs {
		c := &cronJobs[i]
		schedule, err := resource.ScheduleOf(c)
		since, skippedSince := resource.SkippedSince(c)
		until, _ := resource.ScheduleChanged(c)
		if err != nil || !skippedSince {
			continue
		}
		first, last := schedule.Next(since), schedule.Last(since, until)
		if last.IsZero() {
			continue
		}
		times := "its run of " + first.UTC().Format(time.RFC3339)
		if count := schedule.Missed(since, until, maxCounted); count > 1 {
			times = fmt.Sprintf("%d runs", count)
			if count >= maxCounted {
				times = "at least " + times
			}
			times += " from " + first.UTC().Format(time.RFC3339) + " to " + last.UTC().Format(time.RFC3339)
		}
		lines = append(lines, fmt.Sprintf("cronjob %s/%s skips %s. To make up for that, run `sheepctl create job -n %[1]s %.40[2]s-r%[4]d --from=cronjob/%[2]s`",
			c.Namespace, c.Name, times, last.Unix()/60))
	}
	return lines
}

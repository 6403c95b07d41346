package backupcmd

import (
	"testing"

	"github.com/shepherd-project/shepherd/cluster/backup"
)

func TestIsNewTarget(t *testing.T) {
	bucket := backup.ScheduleInfo{Target: "s3://backups/prod", Endpoint: "https://s3.example.com"}
	to := func(target, endpoint string) backup.Change {
		return backup.Change{Target: &target, S3: &backup.S3{Endpoint: endpoint}}
	}
	for name, c := range map[string]struct {
		schedule backup.ScheduleInfo
		change   backup.Change
		want     bool
	}{
		"the first":          {backup.ScheduleInfo{}, backup.Change{Target: new("/mnt/backups")}, true},
		"the same directory": {backup.ScheduleInfo{Target: "/mnt/backups"}, backup.Change{Target: new("/mnt//backups/")}, false},
		"the same bucket":    {bucket, to("s3://backups/prod/", "s3.example.com/"), false},
		"another prefix":     {bucket, to("s3://backups/next", bucket.Endpoint), true},
		"another server":     {bucket, to(bucket.Target, "https://s3.example.org"), true},
		"only another key":   {bucket, backup.Change{S3: &backup.S3{AccessKey: "new"}}, false},
		"none":               {bucket, backup.Change{Target: new("")}, true},
	} {
		if got := isNewTarget(c.schedule, c.change); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

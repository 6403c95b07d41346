package remove

import (
	"errors"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
)

func TestAnErasureNeedsACurrentBackup(t *testing.T) {
	made := time.Unix(1, 0)
	for name, c := range map[string]struct {
		target backup.Target
		enough bool
	}{
		"on another server": {backup.Target{Kind: backup.KindLocal, Newest: made}, true},
		"in S3":             {backup.Target{Kind: backup.KindS3, Newest: made}, true},
		"none yet":          {backup.Target{Kind: backup.KindLocal}, false},
		"overdue":           {backup.Target{Kind: backup.KindLocal, Newest: made, Overdue: true}, false},
		"only of images":    {backup.Target{Kind: "images", Newest: made}, false},
	} {
		report := &backup.Report{Schedule: backup.ScheduleInfo{Interval: time.Hour}, Targets: []backup.Target{c.target}}
		if err := checkBackup(report); (err == nil) != c.enough {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if err := checkBackup(&backup.Report{}); !errors.Is(err, errNoSchedule) {
		t.Errorf("without a schedule: got %v", err)
	}
}

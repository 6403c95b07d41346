package backup

import (
	"strings"
	"testing"
	"time"
)

func TestVolumesOption(t *testing.T) {
	on, err := policy{}.with(Change{Target: new("/mnt/backups"), Passphrase: "secret", Volumes: new(true)}, time.Now())
	if err == nil {
		on, err = on.with(Change{Keep: new(3)}, time.Now())
	}
	if err != nil || !on.describe().Volumes || !on.forVolumes().Enabled {
		t.Fatalf("another change must keep the option: %+v, %v", on, err)
	}
	if _, err := on.with(Change{Target: new("")}, time.Now()); err == nil || !strings.Contains(err.Error(), "--volumes=false") {
		t.Errorf("without a target: %v", err)
	}
	if off, err := on.with(Change{Interval: new(time.Duration(0))}, time.Now()); err != nil || off.forVolumes().Enabled {
		t.Errorf("with the schedule off: %+v, %v", off, err)
	}
	if _, err := (policy{}).with(Change{Full: true}, time.Now()); err == nil || !strings.Contains(err.Error(), "which are off") {
		t.Errorf("--full without volume backups: %v", err)
	}
}

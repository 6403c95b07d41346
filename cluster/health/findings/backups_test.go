package findings

import "testing"

func TestPausedBackupsAreNoFaultOfARehearsal(t *testing.T) {
	for rehearsal, wantsFault := range map[string]bool{"true": false, "false": true} {
		s := healthy()
		s.Backups = decode[Backups](t, `{rehearsal: `+rehearsal+`, schedule: {intervalNanos: 1000}, problems: [{failed: true, message: paused}]}`)[0]
		hasFault := false
		for _, f := range everything(s) {
			hasFault = hasFault || f.Check == "backup" && f.Status == Failed
		}
		if hasFault != wantsFault {
			t.Errorf("rehearsal %s: a failure is %t", rehearsal, hasFault)
		}
	}
}

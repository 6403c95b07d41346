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

func TestTheImagesOfAFailingBucketAreASymptom(t *testing.T) {
	s := healthy()
	s.Backups = decode[Backups](t, `{summary: late, schedule: {intervalNanos: 1000, target: "s3://b"}, problems: [
    {failed: true, subject: server/s0, kind: s3, message: "backups to s3://b fail: down"},
    {failed: true, subject: server/s0, kind: images, message: "backups to s3://b/images fail: down"}]}`)[0]
	r := Judge(s)
	if len(r.Findings) != 1 || r.Findings[0].Message != "backups to s3://b fail" || len(r.Findings[0].Symptoms) != 2 {
		t.Errorf("got %s, with %+v", outline(r), r.Findings)
	}
}

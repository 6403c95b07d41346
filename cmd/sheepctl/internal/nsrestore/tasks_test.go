package nsrestore

import (
	"fmt"
	"strings"
	"testing"
)

func TestNothingRunsAgainUnannounced(t *testing.T) {
	const skipped, warned, created = "skip x", "create x, with a warning", "create x"
	for line, want := range map[string]string{
		"Restore.example.com x status: {phase: Completed}":                                  skipped,
		"Restore.example.com x status: {phase: PartiallyFailed}":                            skipped,
		"Restore.example.com x status: {state: Succeeded}":                                  skipped,
		"Restore.example.com x status: {state: ready, completed: '2026-05-01T00:00:00Z'}":   skipped,
		"Restore.example.com x status: {finished: true}":                                    skipped,
		"Restore.example.com x status: {conditions: [{type: Complete, status: 'True'}]}":    skipped,
		"Restore.example.com x status: {conditions: [{type: Succeeded, status: Unknown}]}":  skipped,
		"Restore.example.com x status: {conditions: [{type: Failed, status: 'True'}]}":      skipped,
		"VolumeSnapshot.snapshot.storage.k8s.io x status: {readyToUse: true}":               skipped,
		"Job.batch x spec: {suspend: true}, status: {succeeded: 1}":                         skipped,
		"Restore.example.com x status: {stage: over}":                                       warned,
		"Restore.example.com x status: {phase: {nested: 1}, finished: false, done: [true]}": warned,
		"Database.example.com x status: {conditions: [{type: Failed, status: 'False'}]}":    warned,
		"Database.example.com x status: {phase: Running}":                                   warned,
		"Database.example.com x": created,
		"HTTPRoute.gateway.networking.k8s.io x status: {parents: []}": created,
		"Job.batch x spec: {suspend: true}":                           created,
		"Deployment.apps x status: {conditions: [{type: Complete}]}":  created,
	} {
		p := plannerFor(t, []string{line}, nil)
		got := planOf(p)
		if len(statusWarning(createdBy(p.plan()))) > 0 {
			got += ", with a warning"
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
		if warnings := p.saved.Warnings(); (len(warnings) > 0) != (want != created) {
			t.Errorf("%s: -o warns %q", line, warnings)
		}
	}
}

func TestTaskReturnsOnRequest(t *testing.T) {
	p := plannerFor(t, []string{"Restore.example.com x status: {phase: Completed}"}, nil)
	if note := p.plan()[1].note; !strings.HasSuffix(note, "--only restore/x") {
		t.Fatalf("the note is %q", note)
	}
	p.saved.narrow([]string{"restore/x"})
	if got := planOf(p); got != "create x" {
		t.Errorf("got %q", got)
	}
}

func TestFailedDatabaseIsNoTask(t *testing.T) {
	p := plannerFor(t, []string{"Database.example.com main status: {phase: Failed}", "StatefulSet.apps db" + ownedBy("main")}, nil)
	got, warnings := planOf(p), fmt.Sprint(statusWarning(createdBy(p.plan())))
	if got != "create db, create main" || !strings.Contains(warnings, "databases.example.com") {
		t.Errorf("got %q with the warnings %s", got, warnings)
	}
}

func TestOwnerOfAServiceIsNoTask(t *testing.T) {
	const rollout = "Rollout.example.com main status: {conditions: [{type: Completed, status: 'True'}]}"
	for _, kind := range []string{"ReplicaSet.apps", "CronJob.batch"} {
		p := plannerFor(t, []string{rollout, kind + " child" + ownedBy("main")}, nil)
		if got := planOf(p); !strings.Contains(got, "create main") {
			t.Errorf("with a %s: got %q", kind, got)
		}
	}
}

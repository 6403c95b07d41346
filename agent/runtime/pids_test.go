package runtime

import (
	"errors"
	"testing"
)

func TestStoppedPodFreesItsPIDsAndKeepsItsLogs(t *testing.T) {
	r := newRuntime(t)
	start(t, r, guest("a", "sleep"))
	own, _, errOwn := r.PIDs("uid-1")
	all, limit, err := r.PIDs("")
	if err = errors.Join(errOwn, err); err != nil || own < 2 || all < 2 || limit <= all {
		t.Errorf("the pod has %d PIDs, all have %d of %d: %v", own, all, limit, err)
	}
	if err := r.StopPod(testContext(t), "uid-1"); err != nil {
		t.Fatal(err)
	}
	if _, _, err := r.PIDs("uid-1"); !errors.Is(err, ErrNotFound) {
		t.Errorf("the stopped pod is still there: %v", err)
	}
	logs, err := r.Logs(testContext(t), "uid-1", "a", LogOptions{})
	if err != nil {
		t.Fatal(err)
	}
	logs.Close()
}

package podsync

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/upstream/agenttest"
	"github.com/shepherd-project/shepherd/api/wire/postmortem"
)

func TestDeletedPodIsKeptUntilTheDiskLacksHeadroom(t *testing.T) {
	const uid = "00000000-0000-0000-0000-000000000001"
	onNode(t, func(n *node) {
		get := func() *httptest.ResponseRecorder {
			mux, w := http.NewServeMux(), httptest.NewRecorder()
			n.cfg.Deleted.Register(mux)
			mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/deletedPods/ns?revision=0&created=-99999999999&uid="+uid, nil))
			return w
		}
		setFree := func(percent int64) {
			n.runtime.mu.Lock()
			n.space = diskspace.Space{Total: tree.Usage{Bytes: 10_000}, Free: tree.Usage{Bytes: percent * 100}} // so that the record matters
			n.runtime.mu.Unlock()
			n.after(2 * time.Minute)
		}
		n.runtime.output = "no database\n"
		n.runtime.stopDelay["a"] = time.Hour
		pod := agenttest.Pod("a")
		pod.UID = uid
		n.run(pod)
		n.after(time.Minute)
		n.runtime.exit(uid, "a", 3)
		n.after(time.Minute)
		n.cluster.Delete(1)
		setFree(16)

		var kept postmortem.Pod
		if err := json.Unmarshal(get().Body.Bytes(), &kept); err != nil {
			t.Fatalf("%v: %s", err, get().Body)
		}
		runs := kept.Containers[0].Runs
		if !kept.Failed || len(runs) != 2 || *runs[0].ExitCode != 3 || runs[0].Output != "no database\n" || runs[1].Reason != postmortem.ReasonStopped {
			t.Errorf("kept %s, want the crash and the stopped run", get().Body)
		}
		setFree(14)
		if code := get().Code; code != http.StatusNotFound {
			t.Errorf("status %d without headroom, want 404", code)
		}
	})
}

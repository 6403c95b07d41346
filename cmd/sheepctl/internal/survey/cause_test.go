package survey

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestAdviceFollowsTheStatedCause(t *testing.T) {
	for name, c := range map[string]struct {
		member       int // of s3, s1 and s2
		detail, want string
		cause        wire.Cause
	}{
		"an older copy":  {0, "reworded", "no leader; reworded", wire.CauseOlderCopy},
		"only its words": {0, "x is an older copy", "wait for the election", wire.CauseOther},
		"a repair":       {2, "reworded", "s2 (s2) cannot vote", wire.CauseRepairing},
	} {
		witness := leaderless(2, 20, "s3", "s1", "s2")
		witness.status.Members[2].LastIndex = 10
		witness.status.Members[c.member].Detail, witness.status.Members[c.member].Cause = c.detail, c.cause
		if got := merge([]*view{witness}, false).Message; !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestRefusalStatesARepair(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(wire.HeaderCause, string(wire.CauseRepairing))
		http.Error(w, `{"message": "reworded"}`, http.StatusServiceUnavailable)
	}))
	defer server.Close()
	refused := &view{url: server.URL}
	refused.err = refused.fetch(t.Context(), server.Client())
	witness := leaderless(2, 20, "s3", "s1", "s2")
	witness.status.Members[1].Address = server.Listener.Addr().String()
	if got := merge([]*view{refused, witness}, false).Message; !strings.Contains(got, "cannot vote until corrupt data is repaired") {
		t.Error(got)
	}
}

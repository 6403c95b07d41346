package volumes

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
)

// Of two members only db-0 is Ready. The namespace has only pods.
func TestRestoreBesideALiveMemberIsWarnedOf(t *testing.T) {
	const pod = `{"metadata": {"namespace": "shop", "name": "db-%d",
		"ownerReferences": [{"kind": "Cluster", "name": "db", "uid": "db", "controller": true}]},
		"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "db-%[1]d"}}]},
		"status": {"conditions": [{"type": "Ready", "status": %q}]}}`
	sets, err := ListSets("shop", func(path string, into any) error {
		if path != "/api/v1/namespaces/shop/pods" {
			return nil
		}
		items := fmt.Sprintf(pod, 0, "True") + "," + fmt.Sprintf(pod, 1, "False")
		return json.Unmarshal([]byte(`{"items": [`+items+`]}`), into)
	})
	if err != nil {
		t.Fatal(err)
	}
	for claim, want := range map[string]bool{"db-0": false, "db-1": true, "other": false} {
		got := LiveMembersWarning(sets, "shop", claim)
		if strings.HasPrefix(got, "other members of cluster/shop/db run on newer data") != want {
			t.Errorf("%s: %q", claim, got)
		}
	}
	refused := errors.New("refused")
	if _, err := ListSets("", func(string, any) error { return refused }); !errors.Is(err, refused) {
		t.Errorf("got %v, want %v", err, refused)
	}
}

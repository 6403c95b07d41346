package main

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// TestWorkerWasOffForTooLong: its certificate has expired meanwhile. It starts without a token,
// because its key is enough to renew.
func TestWorkerWasOffForTooLong(t *testing.T) {
	dir, then := t.TempDir(), time.Now().Add(-400*24*time.Hour)
	ca, err := pki.NewCA(then)
	if err != nil {
		t.Fatal(err)
	}
	source, err := pki.OpenSource(dir, "agent")
	if err != nil {
		t.Fatal(err)
	}
	cert, err := ca.Issue(pki.Request{Role: pki.RoleAgent, Name: "w1", Public: source.Key().Public(), TTL: pki.DefaultTTL}, then)
	if err != nil {
		t.Fatal(err)
	}
	record := fmt.Sprintf(`{"version":1,"clusterID":%q,"node":"w1","servers":["10.0.0.1:9876"]}`, ca.ClusterID())
	for _, err := range []error{source.Install(cert), pki.SaveCA(dir, ca), os.WriteFile(filepath.Join(dir, "agent.json"), []byte(record), 0o600)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	home, err := join.OpenAgentHome(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer home.Close()
	if err := joinAgent(t.Context(), &settings{Mode: modeAgent}, home, hclog.NewNullLogger()); err != nil {
		t.Errorf("error %v", err)
	}
}

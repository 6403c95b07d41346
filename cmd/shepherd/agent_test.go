package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// TestWorkerWasOffForTooLong: its certificate has expired meanwhile. It has joined once, so to
// hear that it has not would mislead.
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
	err = joinAgent(t.Context(), &settings{Mode: modeAgent}, home, hclog.NewNullLogger())
	if err == nil || !strings.Contains(err.Error(), `the certificate of node "w1" expired on`) || !strings.Contains(err.Error(), "give --token-file") {
		t.Errorf("error %v", err)
	}
}

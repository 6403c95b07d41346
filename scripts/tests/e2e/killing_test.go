package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestClientsWhileLeadersDie works on while one leader after the other is killed. Each
// command goes to a server that lives, and must succeed.
func TestClientsWhileLeadersDie(t *testing.T) {
	c := sharedCluster(t)
	t.Cleanup(func() { c.restore(t) })
	helm := c.sheepctl(t)
	helm.path = testenv.Fetched(t, "helm4")
	chart := writeFiles(t, map[string]string{
		"Chart.yaml":         "apiVersion: v2\nname: store\nversion: 0.1.0\n",
		"templates/all.yaml": strings.Replace(manifest("store", 1), "replicas: 1", "replicas: {{ .Values.replicas }}", 1),
	})
	helm.afterwards(t, "uninstall", "store", "--wait")
	for round, p := range []*clientProgram{c.sheepctl(t), c.kubectl(t), c.sheepctl(t), c.kubectl(t)} {
		victim := c.leader(t)
		if err := victim.Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
		living := slices.DeleteFunc(slices.Clone(c.servers), func(s *daemons.Host) bool { return s == victim })[round%2].Name
		name, replicas := fmt.Sprint("round", round), fmt.Sprint(round%2+1)
		helm.run(t, "--kube-context", living, "upgrade", "--install", "store", chart, "--set", "replicas="+replicas, "--wait", "--timeout=300s")
		for _, command := range []string{
			"create deployment " + name + " --image=" + webRef, "scale deployment/" + name + " --replicas=" + replicas,
			"rollout status deployment/" + name + " --timeout=300s", "logs deployment/" + name, "delete deployment " + name,
		} {
			p.run(t, append([]string{"--context", living}, strings.Fields(command)...)...)
		}
		if got := p.run(t, "--context", living, "get", "deployment", "store", "-o", "jsonpath={.status.readyReplicas}"); got != replicas {
			t.Errorf("round %d: %s replicas are ready, want %s", round, got, replicas)
		}
		c.restore(t)
	}
}

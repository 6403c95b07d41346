package up

import (
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// Each step is a `cluster up` on the files that the one before has left.
func TestTheVIPStaysUntilItIsRemoved(t *testing.T) {
	files := map[string]string{"a/server": "# mine\nlog-level: debug\n", "a/agent": "max-pods: 3\n"}
	for i, step := range []struct {
		set, file, want string
		restarts        int
	}{
		{"vip=10.0.0.50", "", "10.0.0.50", 1},
		{"vip=10.0.0.50", "", "10.0.0.50", 0},
		{"", "", "10.0.0.50", 0},
		{"", "machines: a", "10.0.0.50", 0},
		{"vip=10.0.0.51", "machines: a", "10.0.0.51", 1},
		{"", "machines: a", "10.0.0.51", 0},
		{"vip=", "", "", 1},
		{"", "machines: a\nvip: 10.0.0.52", "10.0.0.52", 1},
		{"", "", "10.0.0.52", 0},
		{"", "machines: a", "", 1},
	} {
		u, out := plannedWith(t, clusterfile.Spec{Machines: []string{"a"}, Set: strings.Fields(step.set)}, step.file, files)
		for _, c := range u.changes {
			files["a/"+string(c.Role)] = c.newText
		}
		got, err := layout.ParseSettings([]byte(files["a/server"]))
		if err != nil || got.Get(machine.VIPKey) != step.want || len(u.restarting()) != step.restarts || strings.Contains(out, "warning") {
			t.Fatalf("step %d: the VIP is %q after %d restarts, want %q after %d: %v\n%s", i, got.Get(machine.VIPKey), len(u.restarting()), step.want, step.restarts, err, out)
		}
	}
	if !strings.HasPrefix(files["a/server"], "# mine\nlog-level: debug\n") || strings.Contains(files["a/agent"], machine.VIPKey) {
		t.Errorf("the files are %q", files)
	}
}

func TestBadVIPInAClusterFile(t *testing.T) {
	for text, want := range map[string]string{
		"vip: shop.example.com":                      "not a unicast IP",
		"vip: 10.0.0.50/24":                          "without a port or a prefix length",
		"vip: 127.0.0.1":                             "not a unicast IP",
		"vip: [10.0.0.50, 10.0.0.51]":                "one IP address",
		"vip: 10.0.0.50\nsettings: {vip: 10.0.0.51}": "give it once",
		"host-settings: {b: {vip: 10.0.0.50}}":       "the same on all servers",
	} {
		if _, got := planned(t, "servers: [a, b]\n"+text, nil); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

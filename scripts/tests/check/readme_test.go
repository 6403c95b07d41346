package check

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/agent"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/controllers"
)

func readme(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The defaults that the manual states are those of the code.
func TestManualStatesTheDefaults(t *testing.T) {
	text := manualPage(t, "configuration.md")
	a := agent.DefaultConfig()
	for _, want := range []string{
		fmt.Sprintf("| agent: heartbeat, pod sync | %.0f s, %.0f s |", a.HeartbeatInterval.Seconds(), a.SyncInterval.Seconds()),
		"| local API proxy on a worker | " + a.LocalAddr + " |",
		fmt.Sprintf("`%s`, `%s`, `%s`", a.DataDir, a.RunDir, "/"+a.CgroupRoot),
	} {
		if !strings.Contains(text, want) {
			t.Errorf("configuration.md does not say %q", want)
		}
	}
}

// So are the timeouts and limits of servers, and those of a node's failure.
func TestTimeoutsAreTheDefaults(t *testing.T) {
	texts := map[string]string{"servers.md": manualPage(t, "servers.md"), "failures.md": manualPage(t, "failures.md")}
	ms := func(d time.Duration) string { return fmt.Sprintf("%d ms", d.Milliseconds()) }
	n, p, c := consensus.DefaultConfig(), port.DefaultConfig(), controllers.DefaultConfig()
	for want, page := range map[string]string{
		"| " + ms(n.Timing.Heartbeat) + ", " + ms(n.Timing.Election) + ", " + ms(n.Timing.LeaderLease) + " |":  "servers.md",
		"| " + ms(n.Timing.Ping) + ", " + ms(n.Timing.Silence) + ";":                                           "servers.md",
		fmt.Sprintf("disk stall timeout | %.0f s |", n.Timing.DiskStall.Seconds()):                             "servers.md",
		fmt.Sprintf("| %.0f h as long as three", n.DeadServerGrace.Hours()):                                    "servers.md",
		fmt.Sprintf("| %d (`--max-clients`)", p.MaxClients):                                                    "servers.md",
		fmt.Sprintf("| %d (`--max-node-connections`)", p.MaxPerNode):                                           "servers.md",
		fmt.Sprintf("| %.0f s | NotReady | The node is tainted", c.NodeMonitorGrace.Seconds()):                 "failures.md",
		fmt.Sprintf("| %.0f s | NotReady | Pods that allow", (c.NodeMonitorGrace + c.EvictionGrace).Seconds()): "failures.md",
	} {
		if !strings.Contains(texts[page], want) {
			t.Errorf("%s does not say %q", page, want)
		}
	}
}

// Each target of make that the README names exists.
func TestReadmeNamesWhatExists(t *testing.T) {
	text := readme(t)
	makefile, err := os.ReadFile(filepath.Join("..", "..", "..", "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	targets := regexp.MustCompile("(?m)(?:`|^|=\\d+ )make ([a-z-]+)").FindAllStringSubmatch(text, -1)
	if len(targets) < 4 {
		t.Fatalf("found %v: the test looks at too little", targets)
	}
	for _, m := range targets {
		if !strings.Contains(string(makefile), "\n"+m[1]+":") {
			t.Errorf("the README names `make %s`, which the Makefile lacks", m[1])
		}
	}
}

func manualPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "cmd", "docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// A fault that also takes a worker leaves its pods Running in the API. That is no proof.
//
//gate:release outages
func TestDrillDoubtsPodsOfALostNode(t *testing.T) {
	c := newCluster(t, 1, usualConfig)
	p := c.sheepctl(t)
	p.apply(t, fmt.Sprintf(pinnedPod, c.workers[0].Name))
	p.run(t, "wait", "--for=condition=Ready", "pod/pinned", "--timeout=300s")
	victim := filepath.Join(c.dir, "victim")
	drill := p.startDrill(t, "killing", "--before=200ms", "--after=1s", "--kill-command",
		fmt.Sprintf(`printf %%s "$LEADER" >'%[1]s'; while [ -e '%[1]s' ]; do sleep 0.1; done`, victim))
	c.await(t, 30*time.Second, "the kill command", func(context.Context) error {
		name, err := os.ReadFile(victim)
		if len(name) == 0 {
			return fmt.Errorf("%w; the drill has not named its victim", err)
		}
		return c.server(string(name)).PowerOff()
	})
	if err := errors.Join(c.workers[0].PowerOff(), os.Remove(victim)); err != nil {
		t.Fatal(err)
	}
	code := drill.end(t)
	if out, _ := drill.output(); code != 1 || !strings.Contains(out, "status of their pods is stale: w1") {
		t.Errorf("exit %d:\n%s", code, out)
	}
}

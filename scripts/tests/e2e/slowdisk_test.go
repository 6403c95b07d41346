package e2e

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/internal/delay"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestSlowDisksAreNamed delays the syncs of real servers. Neither doctor nor a drill fails for that, and
// both name the disks. On a busy machine, they are only one cause of the gap.
//
//gate:release outages: it needs a cluster of its own
func TestSlowDisksAreNamed(t *testing.T) {
	needLab(t)
	disk, err := delay.NewDisk()
	noError(t, err)
	t.Cleanup(func() { noError(t, disk.Close()) })
	c := ownCluster(t, 0)
	c.restartWith(t, c.servers, func(h *daemons.Host) []string {
		h.Daemon.Change = disk.Wrap
		return []string{"--supervised"}
	})
	c.superviseServers(t)
	admin, driller := c.sheepctl(t), c.drillUser(t, "driller", "edit", "shepherd:drill")
	drill := func(p *clientProgram) string {
		return p.passDrill(t, "--fault", "kill", "--before", "500ms", "--after", "1s", "--probe-kubeconfig=false")
	}

	disk.SetDelay(50 * time.Millisecond)
	testenv.Eventually(t, "doctor names the disks", func() error {
		out, code := admin.try(t, "", "doctor", "-o", "json")
		var want []string
		for _, s := range c.servers {
			want = append(want, "warning fsync server/"+s.Name+": the disk is slow: fsync takes")
		}
		return hasFindings(out, code, want...)
	})
	blamed := regexp.MustCompile(`disks +fsync takes ([5-9]\d|\d{3})\.\d ms on s\d.* explains about \d+ ms.*\nslow disk +the disk is (the|one) cause.* on an SSD`)
	if out := drill(admin); !blamed.MatchString(out) {
		t.Errorf("the drill's report does not match %s", blamed)
	}
	if out := drill(driller); !strings.Contains(out, "ask an administrator to run `sheepctl doctor`") || strings.Contains(out, "slow disk") {
		t.Error("a user who may not measure the disks must be sent to doctor, and get no verdict on them")
	}

	// The remedy. The real disk is shared with other tests, so it can be slow for a while too.
	disk.SetDelay(0)
	testenv.Eventually(t, "a drill on faster disks", func() error {
		if out := drill(admin); strings.Contains(out, "slow disk") {
			return errors.New("it still blames them")
		}
		return nil
	})
}

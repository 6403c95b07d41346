package consensus

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
)

// TestServerWithoutQuorumLogsLittle reads the logs of the survivors, after the first minute of the outage.
//
//gate:slow
func TestServerWithoutQuorumLogsLittle(t *testing.T) {
	t.Parallel()
	for _, size := range []int{3, 5} {
		synctest.Test(t, func(t *testing.T) {
			var log lockedBuffer
			c := newSimCluster(t, 1, size, func(cfg *Config) {
				cfg.Logger = hclog.New(&hclog.LoggerOptions{Name: cfg.Name, Output: &log})
			})
			defer c.stop()
			for _, h := range c.hosts[:size/2+1] {
				c.crash(h)
			}
			time.Sleep(time.Minute)
			if got := strings.Count(log.String(), "Election timeout reached"); got != size/2 {
				t.Errorf("%d survivors have logged %d failed elections", size/2, got)
			}
			log.Reset()
			time.Sleep(20 * time.Second)
			if text := log.String(); text != "" {
				t.Errorf("%d servers: the survivors have logged %d more lines:\n%.2000s", size, strings.Count(text, "\n"), text)
			}
		})
	}
}

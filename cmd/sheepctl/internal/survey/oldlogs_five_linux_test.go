package survey

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestNoRecoveryIsAdvisedToAMajority restores s1 while s5 is off. The other three elect a leader without both.
func TestNoRecoveryIsAdvisedToAMajority(t *testing.T) {
	testenv.Long(t)
	run := prepareSites(t, 5)
	for name, lead := range map[string]time.Duration{"all start together": 0, "the restored server starts first": 5 * time.Second} {
		run(name, func(s *site) {
			restored, others := s.hosts[0], s.hosts[1:4]
			log, err := os.Create(filepath.Join(s.TempDir(), "log"))
			s.must(err)
			defer log.Close()
			s.write("acknowledged")
			s.kill(s.hosts...)
			s.copyFiles(filepath.Join(s.copyOf(restored, 1), "data"), restored.dataDir())
			logger := hclog.New(&hclog.LoggerOptions{Output: log})
			for _, h := range s.hosts {
				h.tune = func(cfg *server.Config) {
					cfg.Logger = logger
					cfg.Cluster.Timing.Heartbeat, cfg.Cluster.Timing.Election = 4*time.Second, 4*time.Second
				}
			}
			s.start(restored, nil)
			time.Sleep(lead)
			for _, h := range others {
				s.start(h, nil)
			}
			time.Sleep(time.Second)
			if got := s.status().Message; !strings.HasSuffix(got, "wait for the election") {
				s.Errorf("before the election, the status says: %s", got)
			}
			s.awaitService()
			if !s.has(restored, "acknowledged") {
				s.Error("the restored server has not caught up")
			}
			text, err := os.ReadFile(log.Name())
			s.must(err)
			for line := range strings.Lines(string(text)) {
				if strings.Contains(line, "shepherd recover") {
					s.Errorf("a server logs: %s", line)
				}
			}
		})
	}
}

package e2e

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestEarlierClientsRecoverFromAnExpiredVersion runs the agent and the sheepctl of v0.9.0. Their own servers
// refused such a watch with an HTTP 410, and now it gets an ERROR event.
//
//gate:release operations
func TestEarlierClientsRecoverFromAnExpiredVersion(t *testing.T) {
	const release = "61c4a640"
	needLab(t)
	testenv.History(t, release)
	build := exec.Command("../../earlier", "programs", release)
	build.Stderr = t.Output()
	out, err := build.Output()
	noError(t, err)
	earlier := filepath.Join(strings.TrimSpace(string(out)), "bin")

	c := newCluster(t, 0, "event-ring-bytes: 1Mi\nnode-monitor-grace: 30m\n")
	worker, err := daemons.NewHost(c.lab, filepath.Join(earlier, "shepherd"), c.dir, "w1", 11,
		"--mode", "agent", "--node-name", "w1", keepImages, "--join", c.servers[0].IP+":"+port, "--token-file", c.token("agent"))
	noError(t, err)
	c.workers = append(c.workers, worker)
	for _, image := range images {
		noError(t, importImage(worker, image))
	}
	noError(t, bootWorker(worker))
	p, old := c.sheepctl(t), c.sheepctl(t)
	old.path = filepath.Join(earlier, "sheepctl")
	p.apply(t, manifest("before", 1))
	p.run(t, "rollout", "status", "deployment/before", "--timeout=300s")
	p.apply(t, strings.Replace(manifest("after", 1), "spec:\n", "spec:\n  paused: true\n", 1))
	waiting := old.start(t, "rollout", "status", "deployment/after", "--timeout=300s")
	waiting.await(t, "Waiting")

	f := &followed{t: t, c: c, clients: map[string]*background{"sheepctl": waiting}}
	noError(t, worker.Daemon.Signal(syscall.SIGSTOP))
	f.signal(syscall.SIGSTOP)
	for _, server := range c.servers { // an open watch would just go on
		f.whileKilled(server, func() {})
	}
	f.overflowHistory()
	p.run(t, "rollout", "resume", "deployment/after")
	noError(t, worker.Daemon.Signal(syscall.SIGCONT))
	f.signal(syscall.SIGCONT)
	waiting.await(t, "successfully rolled out")

	service, err := c.client.CoreV1().Services("default").Get(t.Context(), "after", metav1.GetOptions{})
	noError(t, err)
	c.await(t, 20*time.Second, "the new pod behind its Service", func(ctx context.Context) error {
		_, err := worker.Get(ctx, "http://"+service.Spec.ClusterIP+"/")
		return err
	})
	c.await(t, time.Second, "an expired watch", func(context.Context) error {
		for _, server := range c.servers {
			if metrics := p.run(t, "--context", server.Name, "get", "--raw=/metrics"); expiredWatches.MatchString(metrics) {
				return nil
			}
		}
		return errors.New("no server has counted one")
	})
}

var expiredWatches = regexp.MustCompile(`(?m)^shepherd_api_expired_watches_total [1-9]`)

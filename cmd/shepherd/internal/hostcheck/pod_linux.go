package hostcheck

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
)

// pod starts a real pod, because the kernel may allow each of its parts and refuse the whole.
func (h *Host) pod(ctx context.Context, r *finding.Report) {
	c := r.Check("pod", "start")
	switch {
	case os.Geteuid() != 0:
		c.Add(finding.Unknown, "not tried, because only root can start pods", useSudo)
	case inUserNamespace():
		c.Add(finding.Failed, "this system runs in a user namespace, as an unprivileged LXC container does, so it cannot confine pods",
			"run the agent on a virtual or physical machine; a server alone can stay here, with --mode server")
	default:
		c.Result(h.tryPod(ctx), "started a pod and its container", finding.Failed, "correct the other failures first, and look at the output of dmesg")
	}
}

// inUserNamespace is false on a kernel without user namespaces, which has no such file.
func inUserNamespace() bool {
	ids, err := os.ReadFile("/proc/self/uid_map")
	return err == nil && !slices.Equal(strings.Fields(string(ids)), []string{"0", "0", "4294967295"})
}

// tryPod has directories and a cgroup of its own, so it does not disturb a running agent.
func (h *Host) tryPod(ctx context.Context) (err error) {
	cfg := runtime.DefaultConfig()
	cfg.CgroupRoot = strings.Trim(h.CgroupRoot, "/") + "-check-" + strings.ToLower(rand.Text()[:8])
	if cfg.ShimPath, err = findProgram("shepherd-shim", h.Shim); err != nil {
		return err
	}
	for scratch, parent := range map[*string]string{&cfg.DataDir: h.DataDir, &cfg.RunDir: h.RunDir} {
		if parent, err = filepath.Abs(existing(parent)); err != nil {
			return err
		}
		if *scratch, err = os.MkdirTemp(parent, ".shepherd-check-*"); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.RemoveAll(*scratch)) }()
	}
	pods, err := runtime.New(cfg)
	if err != nil {
		return err
	}
	err = pods.TryPod(ctx, runtime.PodConfig{UID: "check", Namespace: "shepherd", Name: "check"})
	return errors.Join(err, pods.Cleanup(context.WithoutCancel(ctx)), pods.Close())
}

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const numServers = 3

// cluster is the servers under test.
type cluster struct {
	harness.Cluster
	cgroups []string
	tls     *tls.Config // of the administrator
	admin   *client     // of the first server
}

func (c *cluster) start(ctx context.Context, bin, dir string, args []string) (err error) {
	if err := c.Start(ctx, bin, dir, numServers, args...); err != nil {
		return err
	}
	if c.tls, err = c.AdminTLS(); err != nil {
		return err
	}
	c.admin = newClient(c.Servers[0].Address, c.tls, false)
	_, err = c.admin.do(ctx, http.MethodGet, "/version", "") // so that no measured write includes the handshake
	return err
}

// term returns the Raft term, as the first server knows it.
func (c *cluster) term(ctx context.Context) (term uint64, err error) {
	err = daemons.Poll(ctx, func() error {
		st, err := c.Servers[0].Status(ctx)
		if err == nil {
			term = st.Term
		}
		return err
	})
	return term, err
}

// limit moves each server into a cgroup of its own, with a quota of so many percent of a core. The
// cgroup has a high weight, so that the server gets its quota on a busy machine too.
func (c *cluster) limit(percent int) error {
	if percent == 0 {
		return nil
	}
	quota := strconv.Itoa(percent * 1000) // microseconds of the default period, 100 ms
	root, settings := "/sys/fs/cgroup", map[string]string{"cpu.max": quota, "cpu.weight": "10000"}
	if _, err := os.Stat(root + "/cpu/cpu.shares"); err == nil {
		root, settings = root+"/cpu", map[string]string{"cpu.cfs_quota_us": quota, "cpu.shares": "102400"}
	}
	for _, s := range c.Servers {
		dir := filepath.Join(root, fmt.Sprintf("shepherd-overload-%d", s.PID()))
		if err := os.Mkdir(dir, 0o755); err != nil {
			return fmt.Errorf("cannot limit the CPU time of the servers; run as root, or with -cpu 0: %w", err)
		}
		c.cgroups = append(c.cgroups, dir)
		settings["cgroup.procs"] = strconv.Itoa(s.PID())
		for name, value := range settings {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(value), 0); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *cluster) stop() error {
	err := c.Stop()
	for _, dir := range c.cgroups {
		err = errors.Join(err, daemons.Poll(context.Background(), func() error { return os.Remove(dir) })) // a server's child ends after it
	}
	return err
}

package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"

	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const numServers = 3

// cluster is the servers under test.
type cluster struct {
	servers []*daemons.Server
	cgroups []string
	tls     *tls.Config // of the administrator
	admin   *client     // of the first server
}

func (c *cluster) start(ctx context.Context, bin, dir string, args []string) error {
	var first *daemons.Server
	for i := range numServers {
		address, err := daemons.FreeAddress()
		if err != nil {
			return err
		}
		s := daemons.NewServer(bin, dir, string(rune('a'+i)), address, args...)
		c.servers = append(c.servers, s)
		if err := s.Join(ctx, first); err != nil {
			return err
		}
		first = c.servers[0]
		if err := daemons.Poll(ctx, func() error { return c.checkVoters(ctx) }); err != nil {
			return fmt.Errorf("server %s does not come up: %w\n%s", s.Name, err, s.Tail(20))
		}
	}
	return nil
}

func (c *cluster) checkVoters(ctx context.Context) error {
	if c.admin == nil {
		config, err := c.servers[0].Config()
		if err != nil {
			return err
		}
		if c.tls, err = rest.TLSConfigFor(config); err != nil {
			return err
		}
		c.admin = newClient(c.servers[0].Address, c.tls, false)
	}
	st, err := c.status(ctx)
	if err != nil {
		return err
	}
	return daemons.Whole(st, len(c.servers))
}

func (c *cluster) status(ctx context.Context) (*wire.ClusterStatus, error) {
	data, err := c.admin.do(ctx, http.MethodGet, wire.PathStatus, "")
	if err != nil {
		return nil, err
	}
	var st wire.ClusterStatus
	return &st, json.Unmarshal(data, &st)
}

// term returns the Raft term, as the first server knows it.
func (c *cluster) term(ctx context.Context) (term uint64, err error) {
	err = daemons.Poll(ctx, func() error {
		st, err := c.status(ctx)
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
	for _, s := range c.servers {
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

func (c *cluster) stop() (err error) {
	for _, s := range c.servers {
		err = errors.Join(err, s.Kill())
	}
	for _, dir := range c.cgroups {
		err = errors.Join(err, daemons.Poll(context.Background(), func() error { return os.Remove(dir) })) // a server's child ends after it
	}
	return err
}

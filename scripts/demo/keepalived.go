package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

// vrrpInstance is one of keepalived's VIPs.
type vrrpInstance struct {
	name, row, vip string
	timing         string // its lines in the configuration
}

var vrrpInstances = []vrrpInstance{
	{name: "shipped", row: viaShipped, vip: "10.99.0.210"},
	{name: "tuned", row: viaTuned, vip: "10.99.0.211", timing: "version 3\n\tadvert_int 0.1"},
}

func (v vrrpInstance) url() string { return "http://" + v.vip + "/" }

func isKeepalived(row string) bool {
	return slices.ContainsFunc(vrrpInstances, func(v vrrpInstance) bool { return v.row == row })
}

// router is a machine with keepalived, and a web server that responds with the machine's name. It is none of the
// cluster's machines, whose agents would react to its addresses.
type router struct {
	*machines.Machine
	daemon *daemons.Daemon
	web    *http.Server
}

func (r router) close() error { return errors.Join(r.daemon.Kill(), r.web.Close()) }

// startKeepalived gives the first of three machines the highest priority, so that it has the VIPs whenever it can.
func (d *demo) startKeepalived(ctx context.Context) error {
	if d.keepalived == "" {
		fmt.Println("   no keepalived here: skipping it")
		return nil
	}
	for i, priority := range []int{150, 100, 50} {
		if err := d.addRouter(fmt.Sprintf("k%d", i+1), byte(21+i), priority); err != nil {
			return err
		}
	}
	return d.awaitFirstRouter(ctx)
}

func (d *demo) addRouter(name string, number byte, priority int) error {
	m, err := d.lab.Add(name, number)
	if err != nil {
		return err
	}
	var config strings.Builder
	for i, v := range vrrpInstances {
		fmt.Fprintf(&config, vrrpConfig, v.name, i+1, priority, v.timing, v.vip)
	}
	base := filepath.Join(d.dir, name)
	if err := os.WriteFile(base+".conf", []byte(config.String()), 0o600); err != nil {
		return err
	}
	listener, err := m.Listen("tcp4", "0.0.0.0:80")
	if err != nil {
		return err
	}
	r := router{Machine: m}
	r.web = &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, name) // the client reports a failure
	})}
	go func() { _ = r.web.Serve(listener) }() // it ends with close
	r.daemon = &daemons.Daemon{
		Path: d.keepalived, Machine: m, Log: base + ".log",
		Args: []string{"--dont-fork", "--vrrp", "--log-console", "--no-syslog",
			"--use-file", base + ".conf", "--pid", base + ".pid", "--vrrp_pid", base + "-vrrp.pid"},
		Change: func(cmd *exec.Cmd) {
			cmd.Env = append(os.Environ(), "LD_LIBRARY_PATH="+filepath.Join(filepath.Dir(d.keepalived), "lib"))
		},
	}
	d.routers = append(d.routers, r)
	return r.daemon.Start()
}

const vrrpConfig = `vrrp_instance %s {
	interface eth0
	virtual_router_id %d
	priority %d
	%s
	virtual_ipaddress {
		%s/24
	}
}
`

// awaitFirstRouter waits until the first machine serves all of keepalived's VIPs.
func (d *demo) awaitFirstRouter(ctx context.Context) error {
	if len(d.routers) == 0 {
		return nil
	}
	first := d.routers[0]
	for _, v := range vrrpInstances {
		if err := until(ctx, 10*time.Second, v.vip+" at "+first.Name, func(ctx context.Context) (bool, error) {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			name, err := d.desk.Get(ctx, v.url())
			return name == first.Name, err
		}); err != nil {
			return fmt.Errorf("%w\n%s", err, first.daemon.Tail(20))
		}
	}
	return nil
}

// takeovers counts how often one of the other machines has taken a VIP. The moves back do not count.
func (d *demo) takeovers(v vrrpInstance) (count int) {
	for _, r := range d.routers[1:] {
		count += strings.Count(r.daemon.Output(), "("+v.name+") Entering MASTER STATE")
	}
	return count
}

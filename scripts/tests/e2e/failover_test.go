package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

// cutFromPeers drops the packets between s1 and the other servers, or lets them pass again.
func (c *testCluster) cutFromPeers(cut bool) (err error) {
	for _, peer := range c.servers[1:] {
		err = errors.Join(err, c.servers[0].Drop(peer.IP, cut), peer.Drop(c.servers[0].IP, cut))
	}
	return err
}

// All kinds of commands work while the kubeconfig's first server does not.
func TestClientFailover(t *testing.T) {
	c := newCluster(t, 1, usualConfig)
	p, first := c.sheepctl(t), c.servers[0]
	p.runTools(t)
	const firstIsLost = `s1 .* false +false`
	for i, fault := range []struct {
		name   string
		inject func() error
	}{
		{"cut from its peers", func() error { return c.cutFromPeers(true) }},
		{"black-holed", func() error { return c.desk.Drop(first.IP, true) }},
		{"dead", func() error { return errors.Join(c.desk.Drop(first.IP, false), first.Daemon.Kill()) }},
	} {
		t.Run(fault.name, func(t *testing.T) {
			p.start(t, "proxy", "--port=18001", "--reject-paths=^$").await(t, "Starting to serve")
			if err := fault.inject(); err != nil {
				t.Fatal(err)
			}
			c.await(t, 20*time.Second, "a leader among the others", func(context.Context) error {
				if out, code := p.try(t, "", "--server", "https://"+c.servers[1].IP+":"+port, "logs", "tools"); code != 0 {
					return errors.New(out)
				}
				return nil
			})
			c.await(t, 20*time.Second, "s2 reports s1 as lost", func(context.Context) error {
				if out, _ := p.try(t, "", "--server", "https://"+c.servers[1].IP+":"+port, "cluster", "members"); !regexp.MustCompile(firstIsLost).MatchString(out) {
					return errors.New(out)
				}
				return nil
			})
			commands := map[string]string{
				fmt.Sprint("create configmap once-", i): "created",
				"logs tools -c web":                     "",
				"cluster members":                       firstIsLost,
				"cluster status":                        `(?s)Leader: s[23].*from s2 +NO +- +yes`,
				"cluster status -o json":                `"reaches": {\s+"s1": false,\s+"s3": true`,
				"cluster promote s2":                    "s2",

				"--kubeconfig /dev/null --server http://127.0.0.1:18001 exec tools -- /tools exit 0": "out",
			}
			var wg sync.WaitGroup
			defer wg.Wait()
			for args, want := range commands {
				wg.Go(func() {
					if out, code := p.try(t, "", strings.Fields(args)...); code != 0 || !regexp.MustCompile(want).MatchString(out) || strings.Contains(out, "recover") {
						t.Errorf("%s: exit code %d, want %s\n%s", args, code, want, out)
					}
				})
			}
			useStreams(t, c, p, true)
			useStreams(t, c, p, false)
			// A busy leader has a longer lease, so it may step down long after it was replaced.
			c.await(t, 20*time.Second, "no leader in the view of "+first.Name, func(context.Context) error {
				out, code := p.try(t, "", "cluster", "status", "--request-timeout=5s", "--server", "https://"+first.IP+":"+port)
				if strings.Contains(out, "recover") {
					t.Errorf("the view of %s advises a recovery:\n%s", first.Name, out)
				}
				if code != 1 {
					return fmt.Errorf("exit code %d\n%s", code, out)
				}
				return nil
			})
		})
	}
	if err := c.cutFromPeers(false); err != nil {
		t.Fatal(err)
	}
	c.restore(t)
	c.await(t, 20*time.Second, "all links", func(context.Context) error {
		if out, _ := p.try(t, "", "cluster", "status"); strings.Count(out, "yes") != 6 {
			return errors.New(out)
		}
		return nil
	})
}

// useStreams runs exec (which is also what cp does), attach and port-forward over WebSocket or SPDY.
func useStreams(t *testing.T, c *testCluster, p *clientProgram, websocket bool) {
	t.Helper()
	stdin, typed, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer stdin.Close()
	defer typed.Close()
	start := func(args string) *background {
		cmd := p.command("", strings.Fields(args)...)
		cmd.Stdin = stdin
		cmd.Env = append(cmd.Env, fmt.Sprint("KUBECTL_REMOTE_COMMAND_WEBSOCKETS=", websocket), fmt.Sprint("KUBECTL_PORT_FORWARD_WEBSOCKETS=", websocket))
		return p.background(t, cmd, fmt.Sprint(args, ", WebSocket: ", websocket))
	}
	exec, attach, forward := start("exec tools -- /tools exit 3"), start("attach -i tools -c tools"), start("port-forward pod/tools 18080:8080")
	defer attach.stop()
	defer forward.stop()
	exec.await(t, "exit code 3")
	line := fmt.Sprintln(t.Name(), websocket)
	if _, err := typed.WriteString(line); err != nil {
		t.Fatal(err)
	}
	attach.await(t, line)
	forward.await(t, "Forwarding from 127.0.0.1:18080")
	if body, err := c.desk.Get(t.Context(), "http://127.0.0.1:18080/"); err != nil || !strings.HasPrefix(body, "tools up") {
		t.Errorf("through the forwarded port: %q, %v", body, err)
	}
}

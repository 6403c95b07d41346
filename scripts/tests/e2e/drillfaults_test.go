package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// unsettled matches the refusals that a busy machine causes. No fault has happened then.
var unsettled = regexp.MustCompile(`refused before the fault: .*(could cost the quorum|run the drill again|there is no leader|fails already|cannot confirm|does not reach|does not respond|two Ready nodes|is not Ready)`)

// untilSettled repeats a drill, which returns its output, while it is refused for such a reason.
func untilSettled(t *testing.T, drill func() string) {
	t.Helper()
	for start := time.Now(); ; <-time.After(time.Second) {
		out := drill()
		t.Log(out)
		if !unsettled.MatchString(out) || time.Since(start) > 2*time.Minute {
			return
		}
	}
}

// drill runs a drill, logs its output, and returns that and the exit code.
func (p *clientProgram) drill(t *testing.T, args ...string) (out string, code int) {
	t.Helper()
	untilSettled(t, func() string {
		out, code = p.try(t, "", append([]string{"drill"}, args...)...)
		return out
	})
	return out, code
}

// passDrill runs a drill that must pass.
func (p *clientProgram) passDrill(t *testing.T, args ...string) string {
	t.Helper()
	out, code := p.drill(t, args...)
	if code != 0 {
		t.Fatalf("drill %s: exit code %d", strings.Join(args, " "), code)
	}
	return out
}

// startDrill returns once a drill in the background has printed the text.
func (p *clientProgram) startDrill(t *testing.T, text string, args ...string) (b *background) {
	t.Helper()
	untilSettled(t, func() string {
		b = p.start(t, append([]string{"drill"}, args...)...)
		return b.awaitOrEnd(t, text)
	})
	b.await(t, text)
	return b
}

// wantDrill runs a short drill, and wants the exit code and all patterns in its output.
func wantDrill(t *testing.T, p *clientProgram, args string, code int, patterns ...string) {
	t.Helper()
	out, got := p.drill(t, strings.Fields("--before 500ms --after 500ms "+args)...)
	for _, pattern := range patterns {
		if got != code || !regexp.MustCompile(pattern).MatchString(out) {
			t.Errorf("drill %s: exit code %d, want %d and %q", args, got, code, pattern)
		}
	}
}

// restartWith restarts daemons with further flags.
func (c *testCluster) restartWith(t *testing.T, hosts []*daemons.Host, flags func(*daemons.Host) []string) {
	t.Helper()
	for _, h := range hosts {
		if err := h.Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
		h.Daemon.Args = append(h.Daemon.Args, flags(h)...)
	}
	c.restore(t)
}

// superviseServers restarts each server a second after its end, as the systemd unit does.
func (c *testCluster) superviseServers(t *testing.T) {
	var supervisors sync.WaitGroup
	t.Cleanup(supervisors.Wait)
	for _, s := range c.servers {
		supervisors.Go(func() {
			for {
				select {
				case <-t.Context().Done():
					return
				case <-s.Daemon.Done():
					<-time.After(time.Second)
				}
				if err := s.Daemon.Start(); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

// drillUser is a service account with the roles.
func (c *testCluster) drillUser(t *testing.T, name string, roles ...string) *clientProgram {
	t.Helper()
	p := c.sheepctl(t)
	p.run(t, "create", "serviceaccount", name)
	for _, role := range roles {
		p.run(t, "create", "clusterrolebinding", name+"-"+role, "--clusterrole", role, "--serviceaccount", "default:"+name)
	}
	config, err := clientcmd.LoadFromFile(p.kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	for user := range config.AuthInfos {
		config.AuthInfos[user] = &clientcmdapi.AuthInfo{Token: strings.TrimSpace(p.run(t, "create", "token", name))}
	}
	p.kubeconfig = filepath.Join(p.home, "kubeconfig")
	if err := clientcmd.WriteToFile(*config, p.kubeconfig); err != nil {
		t.Fatal(err)
	}
	return p
}

//gate:release outages
func TestDrillFaults(t *testing.T) {
	c := newCluster(t, 2, usualConfig+"node-period: 500ms\nnode-monitor-grace: 8s\n")
	admin, driller := c.sheepctl(t), c.drillUser(t, "driller", "edit", "shepherd:drill")
	auditLog := func(h *daemons.Host) string { return filepath.Join(h.Dir, "audit.log") }
	t.Run("no supervisor", func(t *testing.T) {
		wantDrill(t, admin, "--fault kill", 1, "nothing would restart it")
		wantDrill(t, admin, "--fault stall-disk", 1, "nothing would restart it")
	})
	c.restartWith(t, c.servers, func(h *daemons.Host) []string { return []string{"--supervised", "--audit-log", auditLog(h)} })
	admin.run(t, "create", "deployment", "shop", "--image", webRef, "--replicas", "2")
	admin.run(t, "expose", "deployment", "shop", "--port", "8080", "--type", "NodePort")
	admin.run(t, "rollout", "status", "deployment/shop", "--timeout=300s")
	probe := "http://" + c.workers[1].IP + ":" + admin.run(t, "get", "service", "shop", "-o", "jsonpath={.spec.ports[0].nodePort}")

	t.Run("viewer", func(t *testing.T) {
		viewer := c.drillUser(t, "viewer", "view")
		wantDrill(t, viewer, "--fault hang", 1, `refused.*cannot (get|post) path`)
		admin.run(t, "create", "clusterrole", "reader", "--verb", "get", "--non-resource-url", "/shepherd/*")
		wantDrill(t, c.drillUser(t, "editor", "admin", "reader"), "--fault hang", 1, `cannot post path "/shepherd/v1/faults/hang"`)
	})
	const failover = `(?s)elected, term.*controllers start|controllers start.*elected, term`
	for _, f := range []struct{ name, flags, nature, want string }{
		{"transfer", "", "real", failover},
		{"kill", "", "real", failover},
		// The durations outlast the widest timeouts. The disk stalls before the hang, which its
		// victim may remember as a stall of its own disk.
		{"stall-disk", "--fault-duration 40s", "injected", failover},
		{"hang", "--fault-duration 20s", "real", failover},
		{"isolate", "--fault-duration 20s", "injected", failover},
		{"cut-link", "--fault-duration 3s", "injected", `towards s\d`},
		{"worker", "--node w1", "real", `(?s)w1 NotReady.*w1 healthy`},
	} {
		t.Run(f.name, func(t *testing.T) {
			c.superviseServers(t)
			if err := c.serversHealthy(); err != nil {
				t.Fatal(err)
			}
			report := filepath.Join(t.ArtifactDir(), f.name+".html")
			wantDrill(t, driller, fmt.Sprintf("--fault %s %s --probe %s --pod-image %s --report %s", f.name, f.flags, probe, webRef, report), 0,
				f.want, `fault +`+f.name+`.*\(`+f.nature, `(s\d +0 lost, 0 doubled\n){3}`, `history +linearizable`, `new pod +running after`, `: 0 of [1-9]\d* requests failed`)
			if page, err := os.ReadFile(report); !strings.Contains(string(page), "<svg") {
				t.Errorf("the report has no timeline: %v", err)
			}
			entry := regexp.MustCompile(`faults/` + f.name + `\?(duration|target|term)=.*:driller".*"code":200`)
			found := 0
			for _, s := range c.servers {
				text, err := os.ReadFile(auditLog(s))
				if found += len(entry.FindAll(text, -1)); err != nil {
					t.Error(err)
				}
			}
			if found != 1 {
				t.Errorf("the audit logs have the fault %d times", found)
			}
		})
	}
	c.await(t, 20*time.Second, "the cleanup", func(context.Context) error {
		if out := admin.run(t, "get", "configmaps,jobs,pods", "-o", "name"); strings.Contains(out, "drill") {
			return errors.New(out)
		}
		return nil
	})

	t.Run("sheepctl dies", func(t *testing.T) {
		admin.startDrill(t, "ends by itself", "--before", "0s", "--fault", "hang", "--fault-duration", "5s").stop()
		c.await(t, 10*time.Second, "a stopped server", func(context.Context) error {
			for _, s := range c.servers {
				if stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", s.Daemon.PID())); err != nil || strings.Contains(string(stat), ") T ") {
					return err
				}
			}
			return errors.New("all run")
		})
		c.await(t, 20*time.Second, "the end of the fault", func(ctx context.Context) error {
			state, err := c.client.Discovery().RESTClient().Get().AbsPath("/shepherd/v1/faults").DoRaw(ctx)
			if err != nil || strings.Contains(string(state), `"busy"`) {
				return fmt.Errorf("%s: %w", state, err)
			}
			return c.serversHealthy()
		})
	})
	t.Run("disabled", func(t *testing.T) {
		off := func(*daemons.Host) []string { return []string{"--allow-faults=false"} }
		c.restartWith(t, c.workers[:1], off)
		wantDrill(t, admin, "--fault worker --node w1", 1, "node w1: faults are disabled")
		c.restartWith(t, c.servers, off)
		wantDrill(t, admin, "--fault isolate", 1, "faults are disabled on server")
	})
}

package proxy

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestAgainstNginx sends the same requests to nginx and to the proxy, for pairs and triples of Ingresses.
//
//gate:slow
func TestAgainstNginx(t *testing.T) {
	testenv.Long(t)
	program := testenv.Program(t, "nginx")
	s := newDraftSite(t)
	counts := map[string]int{}
	for seed := range *sets {
		set := generate(rand.New(rand.NewPCG(uint64(seed), 2)), 2+seed%2)
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { s.compareWithNginx(t, program, set, counts) })
	}
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		t.Logf("%7d %s", counts[kind], kind)
	}
}

func (s *site) compareWithNginx(t *testing.T, program string, set []draft, counts map[string]int) {
	s.input = s.inputOf(set)
	s.sync()
	var warnings string
	for i, applied := range s.input.Ingresses {
		warnings += strings.Join(new(ingress.Tracker).WarningsFor(s.inputOf(set[:i]), applied), "\n") + "\n"
	}
	socket := must(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	defer socket.Close()
	config, valid := s.nginxConfig(set, socket.Addr().String())
	if !valid {
		if !strings.Contains(warnings, "which is longer or older") {
			t.Errorf("nginx has a duplicate location, and the warnings are %q%s", warnings, describe(set))
		}
		return
	}
	startNginx(t, program, config, socket)
	outsider, insider := clientFrom(t, "127.0.0.1"), clientFrom(t, insiderIP)
	for _, host := range requestHosts {
		for _, path := range requestPaths {
			c := nginxCase{set: set, warnings: warnings, place: place{host, path}}
			c.nginx = observe(t, outsider, insider, socket.Addr().String(), c.place)
			c.proxy = observe(t, outsider, insider, s.address, c.place)
			kind := c.explain()
			if kind == "" {
				t.Fatalf("%v: nginx gives %q, and the proxy %q%s\n%s", c.place, c.nginx, c.proxy, describe(set), warnings)
			}
			counts[kind]++
		}
	}
}

// startNginx hands the socket over, so requests wait until nginx has started, and fail if it ends.
func startNginx(t *testing.T, program, config string, socket *net.TCPListener) {
	dir := t.TempDir()
	must(0, os.WriteFile(filepath.Join(dir, "nginx.conf"), []byte(config), 0o600))
	must(0, os.WriteFile(filepath.Join(dir, "users"), []byte(alice), 0o600))
	file := must(socket.File())
	cmd := exec.Command(program, "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	cmd.Env = []string{"NGINX=3;"}
	cmd.ExtraFiles = []*os.File{file}
	var output strings.Builder
	cmd.Stderr = &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	must(0, errors.Join(cmd.Start(), file.Close(), socket.Close()))
	t.Cleanup(func() {
		must(0, cmd.Process.Signal(syscall.SIGTERM))
		if err := cmd.Wait(); err != nil {
			t.Errorf("nginx ended with %v: %s", err, &output)
		}
	})
}

// An observation is what two clients get. The insider passes all guards, and so shows which Service has the request.
type observation struct{ outsider, insider string }

func (o observation) service() string {
	if fields := strings.Fields(o.insider); fields[0] == "200" {
		return fields[1]
	}
	return ""
}

func (o observation) isOpen() bool { return strings.HasPrefix(o.outsider, "200") }

func observe(t *testing.T, outsider, insider *http.Client, address string, at place) observation {
	get := func(client *http.Client) string {
		request := must(http.NewRequestWithContext(t.Context(), "GET", "http://"+address+at.path+"?q=1", nil))
		request.Host = at.host
		if client == insider {
			request.SetBasicAuth("alice", "secret")
		}
		response, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		text := summary(response, nil)
		if response.StatusCode != http.StatusOK {
			text = fmt.Sprint(response.StatusCode, " ", response.Header.Get("Location"))
		}
		return fmt.Sprint(text, " ", response.Header["Content-Security-Policy"])
	}
	return observation{get(outsider), get(insider)}
}

type nginxCase struct {
	place
	set          []draft
	warnings     string
	nginx, proxy observation
}

func (c *nginxCase) warned(format string, args ...any) bool {
	return strings.Contains(c.warnings, fmt.Sprintf(format, args...))
}

// explain returns why the observations may differ, or "".
// A warning counts only for the path and the effect that it names.
func (c *nginxCase) explain() string {
	if c.nginx == c.proxy {
		return "equal"
	}
	theirs, theirDefault := draftOf(c.set, c.nginx.service())
	ours, ourDefault := draftOf(c.set, c.proxy.service())
	if c.nginx.insider == c.proxy.insider {
		return c.explainDenial(ours)
	}
	theirPath := theirs.name != "" && !theirDefault
	ourPath := ours.name != "" && !ourDefault
	if ourPath && !ours.matchesPath(c.set, c.path) {
		return ""
	}
	nginxHasNone := c.nginx.service() == ""
	opens := !nginxHasNone && !c.nginx.isOpen() && c.proxy.isOpen() // no warning excuses that
	partial := ourPath && ours.pathType == specific && !ours.isRegex() && !hasSegments(c.path, ours.path) &&
		strings.HasPrefix(c.path, ours.path)
	hasOwnServer := slices.ContainsFunc(c.set, func(d draft) bool {
		return !d.canary && d.matchesHost(c.host) && len(d.host) > len(ours.host)
	})
	switch {
	case theirPath && theirs.pathType != specific && !theirs.matchesPath(c.set, c.path) && !opens:
		return "specification: Exact and Prefix are no expressions"
	case ourPath && ours.pathType == exact && c.nginx.service() != ours.name &&
		(theirs.path == ours.path || (ours.path == "/" && !theirPath)):
		return "specification: Exact comes first"
	case ourPath && ours.pathType == prefix && ours.path == c.path+"/":
		return "specification: a Prefix ignores its final slash"
	case strings.HasPrefix(c.nginx.insider, "301") && c.hasPath(exact, c.path+"/"):
		return "specification: Exact heeds its final slash"
	case nginxHasNone && hasOwnServer && !strings.HasPrefix(c.proxy.insider, "404"):
		return "specification: a wildcard or no host matches this host too"
	case nginxHasNone && ourDefault:
		return "specification: the default backend gets what matches no rule"
	case nginxHasNone && partial:
		return "specification: ImplementationSpecific is up to the class"
	case opens:
		return ""
	case partial && c.warned("such as %s-x", ours.path):
		return "warned: ImplementationSpecific ends within a segment"
	case theirPath && c.warned("Path %q gets no requests", theirs.path):
		return "warned: not RE2"
	case theirDefault && theirs == ours && c.warned("rewrite-target does not apply to the default backend"):
		return "warned: the default backend is not rewritten"
	case c.hasRegexDuplicate():
		return "warned: a duplicate path is an expression"
	}
	return ""
}

// explainDenial is for a request that has the same route in both.
func (c *nginxCase) explainDenial(winner draft) string {
	if c.proxy.isOpen() {
		return ""
	}
	for _, d := range c.set {
		switch {
		case d == winner || !d.guarded():
		case c.warned("The protection of %s on", d.path):
			return "warned: a guard covers other spellings"
		case c.warned("Requests for %s on", d.path), d.hasDefault && c.warned("Requests for the default backend"):
			return "warned: a guard stays when another rule takes its path"
		case c.warned("such as %s-x", winner.path):
			return "warned: ImplementationSpecific ends within a segment"
		}
	}
	return ""
}

func (c *nginxCase) hasPath(pathType networkingv1.PathType, path string) bool {
	return slices.ContainsFunc(c.set, func(d draft) bool { return d.pathType == pathType && d.path == path })
}

// hasRegexDuplicate reports whether the host has expressions from an Ingress that ingress-nginx drops.
func (c *nginxCase) hasRegexDuplicate() bool {
	return slices.ContainsFunc(c.set, func(d draft) bool {
		return d.isRegex() && c.warned("Requests for %s on %s go to %[1]s of", d.path, cmp.Or(d.host, "*"))
	})
}

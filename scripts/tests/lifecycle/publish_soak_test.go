//go:build soak

package lifecycle

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// load is constant traffic to the site: kept connections and new ones.
type load struct {
	mu       sync.Mutex
	served   int
	failures []error
	lastOK   time.Time
	gap      time.Duration   // the longest time without a response
	serials  map[string]bool // of the certificates seen
}

func (s *webSite) startLoad() *load {
	l := &load{lastOK: time.Now(), serials: map[string]bool{}}
	ctx, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for i := range 4 {
		client := s.client(s.roots, vip)
		client.Transport.(*http.Transport).DisableKeepAlives = i%2 == 0
		clients.Go(func() {
			for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
				_, leaf, err := get(client, "https://"+shop)
				l.mu.Lock()
				if err != nil {
					l.failures = append(l.failures, err)
				} else {
					l.served, l.gap, l.lastOK = l.served+1, max(l.gap, time.Since(l.lastOK)), time.Now()
					l.serials[leaf.SerialNumber.String()] = true
				}
				l.mu.Unlock()
			}
		})
	}
	s.t.Cleanup(func() { stop(); clients.Wait() })
	return l
}

func (l *load) await(t *testing.T, what string, done func() bool) {
	t.Helper()
	await(t, func() error {
		l.mu.Lock()
		defer l.mu.Unlock()
		if !done() {
			return fmt.Errorf("still waiting for %s; failures: %v", what, l.failures[:min(len(l.failures), 3)])
		}
		return nil
	})
}

// during returns the failures since the previous event, until 200 requests after the end of this one.
func (l *load) during(t *testing.T, name string, event func()) []error {
	t.Helper()
	l.mu.Lock()
	l.served, l.gap = 0, 0
	l.mu.Unlock()
	event()
	l.mu.Lock()
	enough := l.served + 200
	l.mu.Unlock()
	l.await(t, "responses after "+name, func() bool { return l.served >= enough })
	l.mu.Lock()
	defer l.mu.Unlock()
	t.Logf("%s: %d requests served, %d failed, at most %v without a response", name, l.served, len(l.failures), l.gap.Round(time.Millisecond))
	failures := l.failures
	l.failures = nil
	return failures
}

func TestPublishedSiteUnderLoad(t *testing.T) {
	s := newWebSite(t, "candidate", 4*time.Minute)
	laptop := s.laptop
	s.resolve(shop, vip)
	laptop.ok("sheepctl publish web "+shop+" --accept-terms"+s.acme, "https://"+shop)
	t.Run("Chromium", s.openInChromium)
	const settled = "sheepctl wait nodes --all --for=condition=Ready --timeout=3m; sheepctl rollout status deployment web --timeout=3m"
	laptop.ok(settled)

	l := s.startLoad()
	noFailure := func(name string, event func()) {
		t.Helper()
		if failures := l.during(t, name, event); len(failures) > 0 {
			t.Errorf("%s: %v", name, errors.Join(failures[:min(len(failures), 5)]...))
		}
	}
	owner := func() *host {
		return s.hosts[laptop.ok(`sheepctl get service shepherd-ingress -n kube-system -o jsonpath='{.metadata.annotations.shepherd\.io/address-holder}'`)]
	}
	backend := func() *host {
		for name := range strings.FieldsSeq(laptop.ok("sheepctl get pods -l app=web -o jsonpath='{..nodeName}'")) {
			if s.hosts[name] != owner() {
				return s.hosts[name]
			}
		}
		t.Fatal("all pods are on the VIP's machine")
		return nil
	}
	noFailure("a drain of the VIP's machine", func() {
		laptop.ok(fmt.Sprintf("sheepctl drain %s --timeout=3m; sheepctl uncordon %[1]s; sheepctl rollout restart deployment web; %s", owner().Name, settled))
	})
	noFailure("a renewal", func() {
		l.mu.Lock()
		clear(l.serials)
		l.mu.Unlock()
		l.await(t, "a second certificate", func() bool { return len(l.serials) > 1 })
	})
	noFailure("cluster upgrade", func() {
		laptop.ok("echo 'a long enough passphrase' >pass; sheepctl cluster upgrade a b c --passphrase-file pass --from /builds/dist", "upgraded to v9.0.0")
	})
	lost := backend()
	noFailure("a backend's machine unplugged", func() { must(t, lost.Unplug()) })
	noFailure("its return", func() {
		must(t, lost.Plug())
		laptop.await("sheepctl doctor | grep -E '^ok +quorum'")
		laptop.ok("sheepctl wait node " + lost.Name + " --for=condition=Unreachable=False --timeout=3m; " + settled)
	})

	// A client's requests in flight are lost with the machine, and TCP retries a SYN only after a
	// second. So this times fresh connections, with no assertion about the result.
	lost = owner()
	must(t, lost.Unplug())
	start := time.Now()
	client := s.client(s.roots, vip)
	recovered := make(chan time.Duration, 1)
	var attempts sync.WaitGroup
	client.Timeout = time.Second
	for tick := time.Tick(50 * time.Millisecond); len(recovered) == 0 && time.Since(start) < 3*time.Minute; <-tick {
		attempts.Go(func() {
			if _, _, err := get(client, "https://"+shop); err == nil {
				select {
				case recovered <- time.Since(start):
				default:
				}
			}
		})
	}
	attempts.Wait()
	if len(recovered) == 0 {
		t.Fatal("the site has not come back without the VIP's machine")
	}
	t.Logf("the VIP's machine unplugged: served again after %v", (<-recovered).Round(time.Millisecond))
	must(t, lost.Plug())
}

// openInChromium trusts pebble's root through a policy, which only the browser's mount namespace has.
func (s *webSite) openInChromium(t *testing.T) {
	testenv.Program(t, "chromium")
	home := t.TempDir()
	policies := filepath.Join(home, "etc", "policies", "managed")
	must(t, os.MkdirAll(policies, 0o755))
	must(t, os.WriteFile(filepath.Join(policies, "ca.json"), fmt.Appendf(nil, `{"CACertificates": [%q]}`, base64.StdEncoding.EncodeToString(s.root)), 0o644))
	cmd := exec.Command("unshare", "--mount", "sh", "-ec", `mount --bind "$HOME/etc" /etc/chromium; exec timeout 150 chromium "$@"`, "sh",
		"--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking", "--host-resolver-rules=MAP "+shop+" "+vip+", MAP * ~NOTFOUND", "--dump-dom", "http://"+shop)
	var page, log strings.Builder
	cmd.Env, cmd.Stdout, cmd.Stderr = []string{"HOME=" + home, "PATH=" + os.Getenv("PATH")}, &page, &log
	if err := errors.Join(s.laptop.Run(cmd), inOrder(page.String(), ">web-", " up ")); err != nil {
		t.Errorf("%.2000v\n%s", err, &log)
	}
}

package issuer

import (
	"bytes"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// pebble is Let's Encrypt's test CA on loopback, with a hosts file that resolves the names to
// loopback, and a stand-in for the proxy that serves the challenges of several clusters.
type pebble struct {
	url       *url.URL
	transport *http.Transport
	httpPort  uint16
	clusters  sync.Map // by host
	sites     atomic.Int32
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startPebble(t *testing.T) *pebble {
	program := testenv.Fetched(t, "pebble")
	p := &pebble{}
	proxy := httptest.NewServer(http.HandlerFunc(p.serveChallenge))
	t.Cleanup(proxy.Close)
	p.httpPort = proxy.Listener.Addr().(*net.TCPAddr).AddrPort().Port()

	dir := t.TempDir()
	chain, key, err := cert.GenerateSelfSignedCertKey("127.0.0.1", nil, nil)
	must(t, err)
	p.url = &url.URL{Scheme: "https", Host: reservePort(t)}
	config := fmt.Sprintf(`{"pebble": {"listenAddress": %q, "certificate": "cert", "privateKey": "key", "httpPort": %d}}`, p.url.Host, p.httpPort)
	for name, data := range map[string][]byte{"cert": chain, "key": key, "config": []byte(config), "hosts": hostsFile()} {
		must(t, os.WriteFile(filepath.Join(dir, name), data, 0o600))
	}
	if out, err := withHosts(dir, "true").CombinedOutput(); err != nil {
		t.Skipf("needs root or user namespaces: %v: %s", err, out)
	}
	cmd := withHosts(dir, program, "-strict", "-config", "config")
	cmd.Env = append(cmd.Env, "PEBBLE_VA_NOSLEEP=1", "PEBBLE_WFE_NONCEREJECT=0", "PEBBLE_AUTHZREUSE=0", "PEBBLE_WFE_ORDERS_PER_PAGE=1")
	must(t, cmd.Start())
	t.Cleanup(func() {
		must(t, cmd.Process.Signal(syscall.SIGKILL))
		_ = cmd.Wait() // killed
	})
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(chain)
	p.transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: 64}
	for deadline, poll := time.Now().Add(5*time.Minute), time.Tick(20*time.Millisecond); ; <-poll {
		conn, err := net.Dial("tcp", p.url.Host)
		if err == nil || time.Now().After(deadline) {
			must(t, err)
			must(t, conn.Close())
			return p
		}
	}
}

// maxSites is the number of clusters whose names pebble can resolve.
const maxSites = 500

func siteHost(n int32) string { return fmt.Sprintf("site%d.example.test", n) }

func hostsFile() (text []byte) {
	for n := range int32(maxSites) {
		text = fmt.Appendf(text, "127.0.0.1 %s www.%[1]s\n", siteHost(n+1))
	}
	return text
}

// withHosts returns a command for which the file hosts in dir is /etc/hosts. A DNS server would not do:
// pebble sends each query once, and fails the validation after 2 s.
func withHosts(dir string, args ...string) *exec.Cmd {
	args = append([]string{"--mount", "sh", "-c", `mount -n --bind hosts /etc/hosts && exec "$@"`, "sh"}, args...)
	if os.Geteuid() != 0 {
		args = append([]string{"--map-root-user"}, args...)
	}
	cmd := exec.Command("unshare", args...)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + os.Getenv("PATH"), "GODEBUG=netdns=go"}
	return cmd
}

// reservePort returns a loopback address on which only a program that is given it can listen.
// The socket is bound but does not listen, so the kernel picks the port for nobody else.
func reservePort(t *testing.T) string {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	must(t, err)
	syscall.CloseOnExec(fd)
	t.Cleanup(func() { must(t, syscall.Close(fd)) })
	must(t, syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	must(t, syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	bound, err := syscall.Getsockname(fd)
	must(t, err)
	return fmt.Sprint("127.0.0.1:", bound.(*syscall.SockaddrInet4).Port)
}

func (p *pebble) serveChallenge(w http.ResponseWriter, r *http.Request) {
	host, _, _ := strings.Cut(r.Host, ":")
	if found, ok := p.clusters.Load(host); ok {
		c := found.(*pebbleCluster)
		if m := get[*corev1.ConfigMap](c.cluster, res.ConfigMaps, system, challengesName); m != nil && !(c.firewalled.Load() && strings.Contains(r.UserAgent(), "Pebble")) {
			if response, ok := strings.CutPrefix(m.Data[path.Base(r.URL.Path)], host+" "); ok {
				fmt.Fprint(w, response)
				return
			}
		}
	}
	http.NotFound(w, r)
}

// pebbleCluster reaches pebble through a reverse proxy that counts, and injects faults.
type pebbleCluster struct {
	*cluster
	host string
	// before sees each request to the CA, and returns true if it has responded. after sees each response.
	before     func(http.ResponseWriter, *http.Request) bool
	after      func(*http.Response)
	firewalled atomic.Bool // the CA cannot reach the proxy

	accounts, orders, finalized atomic.Int32
}

func (p *pebble) newCluster(t *testing.T) *pebbleCluster {
	lookup := func(context.Context, string) ([]netip.Addr, error) {
		return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
	}
	n := p.sites.Add(1)
	if n > maxSites {
		t.Fatal("too many clusters: raise maxSites")
	}
	c := &pebbleCluster{cluster: newCluster(t, task.Runner{Lookup: lookup, HTTPPort: p.httpPort}.Run), host: siteHost(n)}
	p.clusters.Store(c.host, c)
	p.clusters.Store("www."+c.host, c)
	proxy := &httputil.ReverseProxy{
		Transport: p.transport, ErrorLog: log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(p.url)
			r.Out.Host = r.In.Host
		},
		ModifyResponse: func(resp *http.Response) error {
			switch at := resp.Request.URL.Path; {
			case at == "/sign-me-up" && resp.StatusCode == http.StatusCreated:
				c.accounts.Add(1)
			case at == "/order-plz" && resp.StatusCode == http.StatusCreated:
				c.orders.Add(1)
			case strings.HasPrefix(at, "/finalize-order/") && resp.StatusCode == http.StatusOK:
				c.finalized.Add(1)
			}
			if c.after != nil {
				c.after(resp)
			}
			return nil
		},
	}
	// A dead leader's last request is done before the next leader's first one. Otherwise a pause could
	// make it take longer than settleTime, and pebble lets two concurrent requests finalize one order.
	var oneAtATime sync.Mutex
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		oneAtATime.Lock()
		defer oneAtATime.Unlock()
		body, err := io.ReadAll(r.Body)
		if err == nil && (c.before == nil || !c.before(w, r)) {
			// A request that has left its sender arrives, even if the sender dies.
			ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
			defer cancel()
			r.Body = io.NopCloser(bytes.NewReader(body))
			proxy.ServeHTTP(w, r.WithContext(ctx))
		}
	}))
	front.Config.ErrorLog = proxy.ErrorLog
	front.StartTLS()
	t.Cleanup(front.Close)
	// The library caches directories by URL, and ports are reused.
	c.accept(front.URL + "/dir?" + c.host)
	c.set(wire.ACMETrust, string(pem.EncodeToMemory(&pem.Block{Type: cert.CertificateBlockType, Bytes: front.Certificate().Raw})))
	c.publish(site("default", "web", wire.IssuerACME, c.host, "www."+c.host))
	return c
}

func (c *pebbleCluster) awaitCertificate() *x509.Certificate {
	c.T.Helper()
	c.await("the certificate", func() bool { return c.secret("web") != nil })
	leaf := c.leaf("web")
	must(c.T, leaf.VerifyHostname("www."+c.host))
	return leaf
}

func (c *pebbleCluster) wantOrders(n int32) {
	c.T.Helper()
	if accounts, orders, finalized := c.accounts.Load(), c.orders.Load(), c.finalized.Load(); accounts != 1 || orders != n || finalized != n {
		c.T.Errorf("%d accounts, %d orders and %d certificates, want 1, %d and %[4]d", accounts, orders, finalized, n)
	}
}

//gate:slow
func TestPebble(t *testing.T) {
	p := startPebble(t)
	// They mostly wait, so several run at once. With all at once, a busy machine may not let this process
	// respond to a validation within pebble's timeout.
	running := make(chan struct{}, 8)
	var tests sync.WaitGroup
	defer tests.Wait()
	run := func(name string, test func(*testing.T, *pebbleCluster)) {
		running <- struct{}{}
		tests.Go(func() {
			defer func() { <-running }()
			t.Run(name, func(t *testing.T) { test(t, p.newCluster(t)) })
		})
	}
	run("lost response", testLostResponse)
	run("Retry-After", testRetryAfter)
	run("failed validation", testFailedValidation)
	run("renewal information", testRenewalInformation)
	run("contact", testContact)
	run("deactivated account", testDeactivatedAccount)
	run("rollover", func(t *testing.T, c *pebbleCluster) { testRollover(t, c, 1) })
	run("rollover with a lost response", func(t *testing.T, c *pebbleCluster) {
		var once sync.Once
		c.after = func(resp *http.Response) {
			if resp.Request.URL.Path == rolloverPath {
				once.Do(c.killLeader)
			}
		}
		testRollover(t, c, 1)
	})
	run("refused rollover", func(t *testing.T, c *pebbleCluster) {
		c.before = func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Path == rolloverPath {
				w.Header().Set("Content-Type", "application/problem+json")
				w.WriteHeader(http.StatusBadRequest)
				fmt.Fprint(w, `{"type":"urn:ietf:params:acme:error:malformed","status":400}`)
			}
			return r.URL.Path == rolloverPath
		}
		testRollover(t, c, 2)
	})
	for _, path := range []string{"/nonce-plz", "/order-plz", "/my-order/", "/authZ/", "/chalZ/", "/finalize-order/", "/certZ/"} {
		run("503 at "+path, func(_ *testing.T, c *pebbleCluster) {
			failOnce(c, path, http.StatusServiceUnavailable, "serverInternal")
		})
		if strings.HasSuffix(path, "/") { // as from a replica that lags
			run("404 at "+path, func(_ *testing.T, c *pebbleCluster) { failOnce(c, path, http.StatusNotFound, "malformed") })
		}
	}

	// A step is the moment before or after a command or a request to the CA. The first run counts them.
	var steps, newOrder int32
	t.Run("no kill", func(t *testing.T) { steps, newOrder = killAtStep(p.newCluster(t), 0) })
	t.Logf("%d steps", steps)
	if steps < 40 {
		t.Fatal("too few steps were seen")
	}
	for step := range steps {
		if testing.Short() && step%8 != 0 && (step < newOrder-6 || step > newOrder+3) {
			continue // make soak runs all
		}
		run(fmt.Sprint("kill at step ", step+1), func(_ *testing.T, c *pebbleCluster) { killAtStep(c, step+1) })
	}
}

// killAtStep returns the number of steps, and the one before newOrder.
func killAtStep(c *pebbleCluster, at int32) (int32, int32) {
	var steps, newOrder atomic.Int32
	step := func() bool {
		if steps.Add(1) != at {
			return false
		}
		c.killLeader()
		return true
	}
	c.proposing = func() { step() }
	c.before = func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path == "/order-plz" {
			newOrder.Store(steps.Load() + 1)
		}
		return step()
	}
	c.after = func(*http.Response) { step() }
	c.start()
	c.awaitCertificate()
	c.await("the end of the challenges", func() bool { return get[*corev1.ConfigMap](c.cluster, res.ConfigMaps, system, challengesName) == nil })
	c.wantOrders(1)
	return steps.Load(), newOrder.Load()
}

func replaceBody(resp *http.Response, body []byte) {
	resp.Body = io.NopCloser(bytes.NewReader(body))
	resp.Header.Del("Content-Length")
}

// A gateway's error hides that the CA has made the order. An earlier order fills the list's first page.
func testLostResponse(_ *testing.T, c *pebbleCluster) {
	c.after = func(resp *http.Response) {
		if resp.Request.URL.Path == "/order-plz" && c.orders.Load() == 2 {
			resp.StatusCode = http.StatusBadGateway
		}
	}
	c.start()
	c.awaitCertificate()
	c.deleteSecret()
	c.awaitCertificate()
	c.wantOrders(2)
}

func testRetryAfter(t *testing.T, c *pebbleCluster) {
	var refused atomic.Pointer[time.Time]
	c.before = func(w http.ResponseWriter, r *http.Request) bool {
		if at := refused.Load(); at != nil && time.Since(*at) < 2*time.Second {
			t.Errorf("%s after %v, in spite of Retry-After", r.URL.Path, time.Since(*at))
		}
		if r.URL.Path != "/order-plz" || !refused.CompareAndSwap(nil, new(time.Now())) {
			return false
		}
		w.Header().Set("Retry-After", "2")
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(http.StatusTooManyRequests)
		fmt.Fprint(w, `{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many new orders"}`)
		return true
	}
	c.start()
	c.awaitCertificate()
	c.wantEvent(reasonRateLimited, "too many new orders")
	c.wantOrders(1)
}

func failOnce(c *pebbleCluster, path string, status int, problem string) {
	var failed atomic.Bool
	c.before = func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasPrefix(r.URL.Path, path) || failed.Swap(true) {
			return false
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.WriteHeader(status)
		fmt.Fprintf(w, `{"type": "urn:ietf:params:acme:error:%s", "status": %d}`, problem, status)
		return true
	}
	c.start()
	c.awaitCertificate()
	if c.wantOrders(1); !failed.Load() {
		c.T.Error("no request went to " + path)
	}
}

// account returns the stored account, and a client of its CA.
func (c *pebbleCluster) account() (*acme.Client, acme.Account) {
	config := get[*corev1.ConfigMap](c.cluster, res.ConfigMaps, system, wire.ACMEConfigMap).Data
	stored := get[*corev1.Secret](c.cluster, res.Secrets, system, accountPrefix+digest(config[wire.ACMEDirectory]))
	var state accountState
	must(c.T, json.Unmarshal(stored.Data[progressKey], &state))
	key, err := keyutil.ParsePrivateKeyPEM(stored.Data[accountKeyKey])
	must(c.T, err)
	roots, err := cert.NewPoolFromBytes([]byte(config[wire.ACMETrust]))
	must(c.T, err)
	client := &acme.Client{Directory: config[wire.ACMEDirectory], HTTPClient: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}}
	return client, acme.Account{PrivateKey: key.(crypto.Signer), Location: state.Location}
}

const rolloverPath = "/rollover-account-key"

// testRollover replaces the cluster's CA while no site uses the account.
func testRollover(t *testing.T, c *pebbleCluster, wantAccounts int32) {
	c.start()
	c.awaitCertificate()
	plantest.Remove(c.Cluster, get[*networkingv1.Ingress](c.cluster, res.Ingresses, "default", "web"))
	c.deleteSecret()
	client, old := c.account()
	c.replacedCA.Store(new("pin"))
	c.kick()
	c.await("a new key", func() bool {
		_, now := c.account()
		return !now.PrivateKey.(*ecdsa.PrivateKey).Equal(old.PrivateKey)
	})
	_, err := client.NewOrder(t.Context(), old, acme.Order{Identifiers: []acme.Identifier{{Type: "dns", Value: c.host}}})
	if _, isRefusal := errors.AsType[acme.Problem](err); !isRefusal {
		t.Errorf("an order with the old key: %v", err)
	}
	c.publish(site("default", "web", wire.IssuerACME, c.host, "www."+c.host))
	c.kick()
	c.awaitCertificate()
	if accounts := c.accounts.Load(); accounts != wantAccounts {
		t.Errorf("%d accounts, want %d", accounts, wantAccounts)
	}
}

func testDeactivatedAccount(t *testing.T, c *pebbleCluster) {
	c.start()
	c.awaitCertificate()
	client, account := c.account()
	account.Status = acme.StatusDeactivated
	_, err := client.UpdateAccount(t.Context(), account)
	must(t, err)
	c.deleteSecret()
	c.awaitCertificate()
	if accounts, orders := c.accounts.Load(), c.orders.Load(); accounts != 2 || orders != 2 {
		t.Errorf("%d accounts and %d orders, want 2 and 2", accounts, orders)
	}
}

func testFailedValidation(t *testing.T, c *pebbleCluster) {
	c.firewalled.Store(true)
	c.start()
	c.await("the event", func() bool { return len(c.Events(reasonFailed)) > 0 })
	c.wantEvent(reasonFailed, "404")
	c.wantEvent(reasonFailed, "must reach port 80")
	if n := c.orders.Load(); n != 1 {
		t.Errorf("%d orders", n)
	}
}

// Debian's pebble has no renewal information, so the reverse proxy adds it.
func testRenewalInformation(t *testing.T, c *pebbleCluster) {
	start := time.Now().Add(24 * time.Hour).Truncate(time.Second)
	c.after = func(resp *http.Response) {
		if resp.Request.URL.Path != "/dir" {
			return
		}
		var directory map[string]any
		if err := json.NewDecoder(resp.Body).Decode(&directory); err != nil {
			t.Error(err)
			return
		}
		directory["renewalInfo"] = "https://" + resp.Request.Host + "/renewal"
		body, _ := json.Marshal(directory) // it came from JSON
		replaceBody(resp, body)
	}
	c.before = func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasPrefix(r.URL.Path, "/renewal/") {
			return false
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"suggestedWindow": {"start": %q, "end": %q}}`, start.Format(time.RFC3339), start.Add(time.Hour).Format(time.RFC3339))
		return true
	}
	c.start()
	c.await("a renewal within the window", func() bool {
		at := c.status("web").RenewAt
		return !at.Before(start) && at.Before(start.Add(time.Hour))
	})
}

func testContact(t *testing.T, c *pebbleCluster) {
	updated := make(chan string, 1)
	c.after = func(resp *http.Response) {
		if strings.HasPrefix(resp.Request.URL.Path, "/my-account/") {
			body, _ := io.ReadAll(resp.Body) // a short body fails the test below
			replaceBody(resp, body)
			updated <- string(body)
		}
	}
	c.start()
	c.awaitCertificate()
	c.set(wire.ACMEEmail, "ops@example.test")
	select {
	case account := <-updated:
		if !strings.Contains(account, "mailto:ops@example.test") {
			t.Errorf("the account is %s", account)
		}
	case <-time.After(3 * time.Minute):
		t.Error("the contact was not updated")
	}
	c.wantOrders(1)
}

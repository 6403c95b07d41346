package lifecycle

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"
)

const (
	shop = "shop.example.com"
	vip  = "10.99.0.200"
)

// webSite is a new cluster of three machines, with Debian's pebble on the laptop as its CA. The
// lab has no way out, so no other CA can be reached.
type webSite struct {
	*site
	root  []byte // pebble's, in DER
	roots *x509.CertPool
	// acme are the flags of the first publish.
	acme string
}

// newWebSite installs the release in a folder of /builds. Certificates are valid for lifetime.
func newWebSite(t *testing.T, release string, lifetime time.Duration) *webSite {
	s := withPebble(newSite(t, "a", "b", "c"), lifetime)
	need(t, release)
	laptop := s.laptop
	laptop.ok("echo 'server-settings: {load-balancer-range: " + vip + "-" + vip + "}' >cluster.yaml; sheepctl cluster up a b c -f cluster.yaml --from /builds/" + release)
	for _, h := range s.hosts {
		h.ok("sheepctl image import /builds/web.tar")
	}
	laptop.ok("sheepctl create deployment web --image=test/web:1 --replicas=3")
	laptop.ok("sheepctl expose deployment web --port=80 --target-port=8080")
	return s
}

// withPebble starts the CA.
func withPebble(base *site, lifetime time.Duration) *webSite {
	s, t := &webSite{site: base, roots: x509.NewCertPool()}, base.t
	need(t, "pebble")
	laptop := s.laptop
	chain, key, err := cert.GenerateSelfSignedCertKey(laptop.IP, nil, nil)
	must(t, err)
	laptop.ok(fmt.Sprintf(`echo '%s' >pebble.crt; echo '%s' >pebble.key
		echo '{"pebble": {"listenAddress": ":14000", "managementListenAddress": ":15000", "certificate": "pebble.crt", "privateKey": "pebble.key",
			"httpPort": 80, "certificateValidityPeriod": %d}}' >pebble.json
		systemd-run --unit=pebble --same-dir --setenv=PEBBLE_VA_NOSLEEP=1 -p StandardOutput=file:/root/pebble.log /builds/pebble -config pebble.json`, chain, key, lifetime/time.Second))
	s.acme = fmt.Sprintf(" --acme-directory https://%s:14000/dir --acme-ca pebble.crt", laptop.IP)

	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(chain)
	await(t, func() error {
		text, _, err := get(s.client(trusted, laptop.IP), "https://"+laptop.IP+":15000/roots/0")
		if block, _ := pem.Decode([]byte(text)); block != nil && s.roots.AppendCertsFromPEM([]byte(text)) {
			s.root = block.Bytes
		}
		return err
	})
	return s
}

// resolve stands in for a DNS record.
func (s *webSite) resolve(name, ip string) {
	for _, h := range []*host{s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["c"]} {
		h.ok(fmt.Sprintf("sed -i '/ %s$/d' /etc/hosts; echo %s %[1]s >>/etc/hosts", name, ip))
	}
}

func (s *webSite) wantOrders(n int) {
	s.t.Helper()
	if got := strings.Count(s.laptop.ok("cat pebble.log"), "Added order"); got != n {
		s.t.Fatalf("pebble has %d orders, want %d", got, n)
	}
}

// client connects from the laptop to one address, whatever the URL's host.
func (s *webSite) client(roots *x509.CertPool, ip string) *http.Client {
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		_, port, _ := strings.Cut(address, ":")
		return s.laptop.Dial(ctx, network, ip+":"+port)
	}
	s.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: time.Minute}
}

// get returns the body of a response with status 200, and the server's certificate.
func get(client *http.Client, url string) (string, *x509.Certificate, error) {
	resp, err := client.Get(url)
	if err != nil {
		return "", nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK || resp.TLS == nil {
		return "", nil, fmt.Errorf("%s: %s %q, TLS %v: %v", url, resp.Status, body, resp.TLS != nil, err)
	}
	return string(body), resp.TLS.PeerCertificates[0], nil
}

//gate:release operations
func TestPublish(t *testing.T) {
	s := newWebSite(t, "dist", 90*24*time.Hour)
	laptop := s.laptop
	const publish = "sheepctl publish web " + shop
	laptop.fails("sheepctl publish wbe "+shop, "there is no Service wbe")
	laptop.fails(publish+s.acme, "--accept-terms", "Nothing was changed")
	laptop.fails("sheepctl get ingress "+shop+" || sheepctl get configmap acme -n kube-system", "not found", "not found")

	// DNS still points at the old server.
	s.resolve(shop, laptop.IP)
	laptop.ok(publish+s.acme+" --accept-terms --email ops@example.com --timeout 0", "created")
	laptop.await("sheepctl doctor | grep 'HostNotReachable.*resolves to " + laptop.IP + "'")
	s.wantOrders(0)

	s.resolve(shop, vip)
	laptop.ok(publish, "unchanged", "200 OK", "https://"+shop)
	for _, ip := range []string{vip, s.hosts["a"].IP, s.hosts["b"].IP, s.hosts["c"].IP} {
		await(t, func() error {
			body, _, err := get(s.client(s.roots, ip), "http://"+shop) // and follows the redirect
			return errors.Join(err, inOrder(body, "web-"))
		})
	}
	if url := laptop.ok(publish + " 2>/dev/null"); url != "https://"+shop {
		t.Errorf("the standard output is %q", url)
	}

	// Another namespace gets neither the host nor a certificate for it.
	laptop.ok("sheepctl create namespace other; sheepctl create service clusterip web --tcp=80 -n other")
	laptop.fails(publish+" -n other", "HostConflict")

	s.resolve("wiki.internal", vip)
	laptop.ok("sheepctl publish web wiki.internal", "Shepherd private sites", "https://wiki.internal")
	private := x509.NewCertPool()
	private.AppendCertsFromPEM([]byte(laptop.ok(`sheepctl get secret wiki.internal-tls -o jsonpath='{.data.ca\.crt}' | base64 -d`)))
	_, _, err := get(s.client(private, vip), "https://wiki.internal")
	must(t, err)
	laptop.ok("sheepctl delete ingress " + shop + " -n other")
	laptop.ok("sheepctl doctor | grep site-certificate", "ok", "2 certificate(s) are valid")
	s.wantOrders(1)
}

package publish

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/api/routetable"
)

const requestTimeout = 5 * time.Second

// site is what a request needs to prove that a host is published.
type site struct {
	host      string
	addresses []string // of the proxy
	tls       bool
	chain     []*x509.Certificate // from the Secret; nil if that cannot be read
	// validated is set if a CA has reached the cluster under the name.
	validated bool
	// issued is set if the cluster has made the key of the certificate, so no other server has it.
	issued bool
	// doubted holds why a response from a VIP proves nothing on the machine that has the VIP.
	doubted map[string]string
	// user and password, if set, must be what the proxy asks for.
	user, password string
	// dial replaces the network in tests.
	dial func(ctx context.Context, network, address string) (net.Conn, error)
}

// chainFor returns a Secret's certificates, if they are valid for a host.
func chainFor(s *corev1.Secret, host string) ([]*x509.Certificate, error) {
	pair, err := tls.X509KeyPair(s.Data[corev1.TLSCertKey], s.Data[corev1.TLSPrivateKeyKey])
	if err == nil {
		err = pair.Leaf.VerifyHostname(host)
	}
	if err == nil && time.Now().After(pair.Leaf.NotAfter) {
		err = fmt.Errorf("it expired on %s", pair.Leaf.NotAfter.Format(time.DateOnly))
	}
	if err != nil {
		return nil, fmt.Errorf("the Secret %s has no valid certificate for %s: %w", s.Name, host, err)
	}
	return cert.ParseCertsPEM(s.Data[corev1.TLSCertKey])
}

func (s site) url() string {
	if s.tls {
		return "https://" + s.host
	}
	return "http://" + s.host
}

// verify requests the URL, and returns the evidence. If only the proxy's own address works, that
// is enough for a name that a CA has validated: this machine's DNS may be stale, or another network's.
func (s site) verify(ctx context.Context) (string, error) {
	var peer, local string
	status, err := s.get(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		peer, _, _ = net.SplitHostPort(info.Conn.RemoteAddr().String()) // a TCP address has a port
		local, _, _ = net.SplitHostPort(info.Conn.LocalAddr().String())
	}}), s.host)
	if err == nil && peer == local && s.doubted[peer] != "" {
		return "", fmt.Errorf("%s leads to a VIP of this machine, but %s", s.host, s.doubted[peer])
	}
	if err == nil && !s.isProxy(ctx, peer) {
		err = fmt.Errorf("%s leads to %s, which does not respond as the cluster's proxy", s.host, peer)
	}
	if err == nil {
		return "GET / responds with " + status, nil
	}
	status, direct := s.get(ctx, s.addresses[0])
	switch {
	case direct == nil && s.validated:
		return fmt.Sprintf("GET / responds with %s at %s; warning: the CA reached the name, but this machine does not: %v", status, s.addresses[0], err), nil
	case direct == nil:
		return "", fmt.Errorf("the site works at %s, but not under its name (%w); point %s at %s in DNS", s.addresses[0], err, s.host, strings.Join(s.addresses, ", "))
	case errors.As(direct, new(statusError)):
		return "", direct
	}
	return "", err
}

// isProxy reports whether the machine that has served the URL is the proxy, or forwards to it. Behind
// a NAT, and without a certificate that proves it, the proxy is known by its response to an unknown host.
func (s site) isProxy(ctx context.Context, machine string) bool {
	if s.issued && s.chain != nil || slices.Contains(s.addresses, machine) {
		return true
	}
	_, err := site{host: "unpublished.invalid", dial: s.dial}.get(ctx, machine)
	return errors.Is(err, errNoRoute)
}

var errNoRoute = errors.New("the proxy has no route for it yet")

// statusError is a response that shows no working site.
type statusError string

func (e statusError) Error() string {
	return "GET / responds with " + string(e) + "; check the Service's target port, and the pods' logs"
}

// get requests the URL from a machine, and accepts only the Secret's certificate.
func (s site) get(ctx context.Context, machine string) (status string, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	transport := &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{MinVersion: tls.VersionTLS12}}
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		dial := s.dial
		if dial == nil {
			dial = new(net.Dialer).DialContext
		}
		return dial(ctx, network, net.JoinHostPort(machine, strings.TrimPrefix(address, s.host+":")))
	}
	if s.chain != nil {
		transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		transport.TLSClientConfig.RootCAs.AddCert(s.chain[0])
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.url(), nil)
	if err != nil {
		return "", err
	}
	resp, err := s.signIn(transport, req)
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return "", fmt.Errorf("cannot resolve %s", dns.Name) // the rest changes with each query
	} else if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	status = fmt.Sprint(resp.StatusCode, " ", http.StatusText(resp.StatusCode))
	if resp.StatusCode >= http.StatusInternalServerError {
		return "", statusError(status)
	}
	if !s.tls && resp.Header.Get("Location") == "https://"+s.host+"/" { // which may have the proxy's placeholder
		_, err := site{host: s.host, tls: true, dial: s.dial}.get(ctx, machine)
		if errors.As(err, new(x509.HostnameError)) {
			return "", fmt.Errorf("it redirects to HTTPS, where it has no certificate of its own: %w", err)
		}
	}
	if resp.StatusCode == http.StatusNotFound {
		if body, err := io.ReadAll(io.LimitReader(resp.Body, 256)); err != nil || strings.Contains(string(body), routetable.NoRoute) {
			return "", cmp.Or(err, errNoRoute)
		}
	}
	return status, nil
}

// trusted reports whether this machine's roots accept the chain.
func (s site) trusted() error {
	if s.chain == nil {
		return nil // the request has used them
	}
	options := x509.VerifyOptions{DNSName: s.host, Intermediates: x509.NewCertPool()}
	for _, c := range s.chain[1:] {
		options.Intermediates.AddCert(c)
	}
	_, err := s.chain[0].Verify(options)
	return err
}

package site

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/routetable"
)

const (
	// Timeout limits a request. It lets a connection try a name's next address, which takes 2 s.
	Timeout      = 5 * time.Second
	maxRedirects = 10
	maxBody      = 64 << 10
)

// Visitor requests one URL: each time with a name lookup, a new connection, and no credentials.
// It is safe for concurrent use.
//
// The first success defines what works, because the drill knows neither the application nor the CAs
// of its visitors. A certificate must always be valid for the name. One from a CA that this machine
// does not trust is accepted at first, and afterwards only from the same issuer.
type Visitor struct {
	url    string
	client http.Client

	mu    sync.Mutex
	first *visit
}

// visit is what a request saw.
type visit struct {
	status          int
	address         string
	untrustedIssuer []byte
}

// NewVisitor sends nothing yet.
func NewVisitor(url string) *Visitor {
	return &Visitor{url: url, client: http.Client{Timeout: Timeout, CheckRedirect: followOwnRedirects, Transport: &http.Transport{
		DisableKeepAlives: true, Proxy: http.ProxyFromEnvironment, DialContext: (&net.Dialer{Timeout: Timeout}).DialContext,
		TLSHandshakeTimeout: Timeout, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, // see checkCertificate
	}}}
}

// NewVisitorVia is NewVisitor with another way to connect, and without a proxy.
func NewVisitorVia(url string, dial func(ctx context.Context, network, address string) (net.Conn, error)) *Visitor {
	v := NewVisitor(url)
	transport := v.client.Transport.(*http.Transport)
	transport.Proxy, transport.DialContext = nil, dial
	return v
}

// followOwnRedirects spares other hosts, such as a login service, the drill's requests.
func followOwnRedirects(next *http.Request, via []*http.Request) error {
	if next.URL.Hostname() != via[0].URL.Hostname() {
		return http.ErrUseLastResponse
	}
	if len(via) > maxRedirects {
		return fmt.Errorf("more than %d redirects", maxRedirects)
	}
	return nil
}

// First describes the first success: the IP address that responded, and whether its CA is unknown here.
func (v *Visitor) First() (address string, untrusted bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.first == nil {
		return "", false
	}
	return v.first.address, v.first.untrustedIssuer != nil
}

// Get returns nil if the site works. A status below 500, such as 401, comes from a working site.
func (v *Visitor) Get(ctx context.Context) error {
	var now visit
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		now.address, _, _ = net.SplitHostPort(got.Conn.RemoteAddr().String()) // a TCP address has a port
	}})
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, v.url, nil)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", "sheepctl-drill")
	resp, err := v.client.Do(req)
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		return fmt.Errorf("this machine cannot resolve %s: %s", lookup.Name, lookup.Err)
	} else if err != nil {
		return errors.Unwrap(err) // of a url.Error, which repeats the URL
	}
	defer resp.Body.Close()
	if now.untrustedIssuer, err = checkCertificate(resp); err != nil {
		return err
	}
	if err := checkStatus(resp); err != nil {
		return err
	}
	now.status = resp.StatusCode
	return v.compare(now)
}

// checkCertificate returns the certificate's issuer if this machine does not trust it.
func checkCertificate(resp *http.Response) (untrustedIssuer []byte, err error) {
	if resp.TLS == nil || resp.Request.URL.Scheme != "https" {
		return nil, nil
	}
	chain := resp.TLS.PeerCertificates
	options := x509.VerifyOptions{DNSName: resp.Request.URL.Hostname(), Intermediates: x509.NewCertPool()}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}
	if _, err := chain[0].Verify(options); err == nil {
		return nil, nil
	}
	options.Roots = x509.NewCertPool()
	options.Roots.AddCert(chain[0]) // leaves the name and the dates to be checked
	_, err = chain[0].Verify(options)
	return chain[0].RawIssuer, err
}

// checkStatus reads only the body of a 404: another may be a stream without an end.
func checkStatus(resp *http.Response) error {
	if resp.StatusCode >= http.StatusInternalServerError {
		return fmt.Errorf("HTTP %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	if resp.StatusCode != http.StatusNotFound {
		return nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxBody))
	if bytes.Contains(body, []byte(routetable.NoRoute)) {
		return errors.New("the proxy has no route for it")
	}
	return err
}

func (v *Visitor) compare(now visit) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	switch {
	case v.first == nil:
		v.first = &now
	case now.status == http.StatusNotFound && v.first.status != http.StatusNotFound:
		return errors.New("HTTP 404 Not Found")
	case now.untrustedIssuer != nil && !bytes.Equal(now.untrustedIssuer, v.first.untrustedIssuer):
		return errors.New("its certificate now comes from another CA, which this machine does not trust")
	}
	return nil
}

// Package acmeserver simulates an ACME CA (RFC 8555) for orders of one host, with HTTP-01 challenges.
// Like pebble, it lists an account's orders and never merges equal ones, so each repeated request shows.
//
// Everything here is for the inside of rt.Run.
package acmeserver

import (
	"crypto"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/mholt/acmez/v3/acme"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/flaky"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

// newOrderLatency is long, so that leaders often change while an order is placed.
const latency, newOrderLatency = 100 * time.Millisecond, time.Second

// Config is what a Server needs. All fields are required.
type Config struct {
	// URL is that of the server, without a path.
	URL string
	// Proxies are the addresses of all hosts.
	Proxies []netip.Addr
	Gate    *flaky.Gate
	Trace   *trace.Trace
}

// Server is the CA. Its state outlives its process, as a database does.
type Server struct {
	Config
	*authority
	nonces   map[string]bool
	accounts map[string]*account // by URL
	orders   map[string]*order   // by ID
	limits   limits
}

type account struct {
	url, thumbprint string
	key             *jose.JSONWebKey
	orders          []string // their URLs
}

// request is one whose signature is verified.
type request struct {
	account *account
	payload []byte
}

// response has a body that is sent as JSON, unless it is a certificate chain in []byte.
type response struct {
	code     int
	location string
	body     any
}

// New returns a Server with a new root certificate.
func New(cfg Config) (*Server, error) {
	a, err := newAuthority()
	return &Server{Config: cfg, authority: a, nonces: map[string]bool{}, accounts: map[string]*account{}, orders: map[string]*order{}}, err
}

// Directory returns the URL that clients start from.
func (s *Server) Directory() string { return s.URL + "/directory" }

func problem(code int, kind string, detail any) response {
	return response{code: code, body: acme.Problem{Type: kind, Detail: fmt.Sprint(detail)}}
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	wait := latency
	if r.URL.Path == "/new-order" {
		wait = newOrderLatency
	}
	var resp response
	switch err := s.Gate.Call(wait, func() error { resp = s.handle(r.URL.Path, body); return nil }); {
	case errors.Is(err, flaky.ErrRefused):
		w.Header().Set("Retry-After", "2")
		resp = problem(http.StatusTooManyRequests, acme.ProblemTypeRateLimited, err)
	case err != nil:
		resp = problem(http.StatusBadGateway, acme.ProblemTypeServerInternal, err)
	}
	s.Trace.Logf("acme", "%s: %d", r.URL.Path, resp.code)
	if err := s.write(w, resp); err != nil {
		s.Trace.Logf("acme", "%s: %v", r.URL.Path, err)
	}
}

func (s *Server) write(w http.ResponseWriter, resp response) error {
	nonce, contentType := rand.Text(), "application/json"
	s.nonces[nonce] = true
	chain, isChain := resp.body.([]byte)
	if isChain {
		contentType = "application/pem-certificate-chain"
	} else if resp.code >= http.StatusBadRequest {
		contentType = "application/problem+json"
	}
	w.Header().Set("Replay-Nonce", nonce)
	w.Header().Set("Content-Type", contentType)
	if resp.location != "" {
		w.Header().Set("Location", resp.location)
	}
	w.WriteHeader(resp.code)
	if isChain {
		_, err := w.Write(chain)
		return err
	}
	return json.NewEncoder(w).Encode(resp.body)
}

func (s *Server) handle(path string, body []byte) response {
	switch path {
	case "/directory":
		return response{code: http.StatusOK, body: acme.Directory{NewNonce: s.URL + "/nonce", NewAccount: s.URL + "/new-account", NewOrder: s.URL + "/new-order"}}
	case "/nonce":
		return response{code: http.StatusOK}
	}
	r, err := s.verify(path, body)
	if errors.Is(err, errBadNonce) {
		return problem(http.StatusBadRequest, acme.ProblemTypeBadNonce, err)
	} else if err != nil {
		return problem(http.StatusUnauthorized, acme.ProblemTypeUnauthorized, err)
	}
	switch kind, id, _ := strings.Cut(path[1:], "/"); kind {
	case "new-account":
		return s.register(r.account)
	case "orders":
		s.limits.searches++
		return response{code: http.StatusOK, body: map[string][]string{"orders": r.account.orders}}
	case "new-order":
		return s.newOrder(r)
	default:
		return s.handleOrder(kind, s.orders[id], r)
	}
}

var errBadNonce = errors.New("the nonce is unknown, or was used")

// verify checks a request's signature, nonce and URL. Only new-account may name a key in place of an account.
func (s *Server) verify(path string, body []byte) (r request, err error) {
	signed, err := jose.ParseSigned(string(body), []jose.SignatureAlgorithm{jose.ES256})
	if err != nil {
		return r, err
	}
	header := signed.Signatures[0].Protected
	if !s.nonces[header.Nonce] {
		return r, errBadNonce
	}
	delete(s.nonces, header.Nonce)
	if r.account = s.accounts[header.KeyID]; path == "/new-account" && header.JSONWebKey != nil {
		sum, err := header.JSONWebKey.Thumbprint(crypto.SHA256)
		if err != nil {
			return r, err
		}
		thumbprint := base64.RawURLEncoding.EncodeToString(sum)
		r.account = &account{url: s.URL + "/account/" + thumbprint, thumbprint: thumbprint, key: header.JSONWebKey}
	}
	if r.account == nil || header.ExtraHeaders["url"] != s.URL+path {
		return r, errors.New("the account is unknown, or the signature is for another URL")
	}
	r.payload, err = signed.Verify(r.account.key)
	return r, err
}

func (s *Server) register(a *account) response {
	code := http.StatusOK
	if s.accounts[a.url] == nil {
		s.accounts[a.url], code = a, http.StatusCreated
		s.checkLimits("")
	}
	return response{code, a.url, acme.Account{Status: acme.StatusValid, Orders: s.URL + "/orders"}}
}

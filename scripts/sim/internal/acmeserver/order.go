package acmeserver

import (
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"time"

	"github.com/mholt/acmez/v3/acme"
)

const validationTimeout = time.Second

// order is also its only authorization and challenge. Its ID is the challenge's token.
type order struct {
	id, host  string
	account   *account
	challenge string // its status
	chain     []byte
	missedBy  int // how many searches came before it
}

func (o *order) status() string {
	switch {
	case o.chain != nil:
		return acme.StatusValid
	case o.challenge == acme.StatusValid:
		return acme.StatusReady
	}
	return acme.StatusPending
}

func (s *Server) urlOf(kind string, o *order) string { return s.URL + "/" + kind + "/" + o.id }

func (s *Server) newOrder(r request) response {
	var want acme.Order
	if err := json.Unmarshal(r.payload, &want); err != nil || len(want.Identifiers) != 1 {
		return problem(http.StatusBadRequest, acme.ProblemTypeMalformed, errors.Join(errors.New("an order needs one host"), err))
	}
	o := &order{id: rand.Text(), host: want.Identifiers[0].Value, account: r.account, challenge: acme.StatusPending, missedBy: s.limits.searches}
	s.orders[o.id], r.account.orders = o, append(r.account.orders, s.urlOf("order", o))
	s.checkLimits(o.host)
	return s.describe(http.StatusCreated, o)
}

func (s *Server) describe(code int, o *order) response {
	body := acme.Order{Status: o.status(), Identifiers: []acme.Identifier{{Type: "dns", Value: o.host}},
		Authorizations: []string{s.urlOf("authorization", o)}, Finalize: s.urlOf("finalize", o)}
	if o.chain != nil {
		body.Certificate = s.urlOf("certificate", o)
	}
	return response{code, s.urlOf("order", o), body}
}

func (s *Server) challengeOf(o *order) acme.Challenge {
	return acme.Challenge{Type: acme.ChallengeTypeHTTP01, URL: s.urlOf("challenge", o), Status: o.challenge, Token: o.id}
}

func (s *Server) handleOrder(kind string, o *order, r request) response {
	switch {
	case o == nil || o.account != r.account:
	case kind == "order":
		s.validate(o)
		return s.describe(http.StatusOK, o)
	case kind == "authorization":
		body := acme.Authorization{Identifier: acme.Identifier{Type: "dns", Value: o.host}, Status: acme.StatusPending, Challenges: []acme.Challenge{s.challengeOf(o)}}
		if o.challenge == acme.StatusValid {
			body.Status = acme.StatusValid
		}
		return response{code: http.StatusOK, body: body}
	case kind == "challenge":
		if o.challenge != acme.StatusPending {
			return problem(http.StatusBadRequest, acme.ProblemTypeMalformed, "the challenge is "+o.challenge)
		}
		o.challenge = acme.StatusProcessing
		return response{code: http.StatusOK, body: s.challengeOf(o)}
	case kind == "finalize":
		return s.finalize(o, r)
	case kind == "certificate" && o.chain != nil:
		return response{code: http.StatusOK, body: o.chain}
	}
	return problem(http.StatusNotFound, acme.ProblemTypeMalformed, "the account has no such object")
}

// validate tries again at each poll, and never gives up. So no fault makes a second order necessary.
func (s *Server) validate(o *order) {
	for _, ip := range s.Proxies {
		if o.challenge != acme.StatusProcessing {
			return
		}
		got, err := fetchChallenge(ip, o)
		s.Trace.Logf("acme", "%s at %s responds with %q: %v", o.host, ip, got, err)
		if got == o.id+"."+o.account.thumbprint {
			o.challenge = acme.StatusValid
		}
	}
}

func fetchChallenge(ip netip.Addr, o *order) (string, error) {
	req, err := http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s/.well-known/acme-challenge/%s", ip, o.id), nil)
	if err != nil {
		return "", err
	}
	req.Host = o.host
	resp, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: validationTimeout}).Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), err
}

func (s *Server) finalize(o *order, r request) response {
	var body struct{ CSR string }
	err := json.Unmarshal(r.payload, &body)
	var csr, chain []byte
	if err == nil {
		csr, err = base64.RawURLEncoding.DecodeString(body.CSR)
	}
	if err == nil {
		chain, err = s.sign(o.host, csr)
	}
	if err != nil {
		return problem(http.StatusBadRequest, acme.ProblemTypeBadCSR, err)
	}
	if o.status() != acme.StatusReady { // after the signature, during which another request may run
		return problem(http.StatusForbidden, acme.ProblemTypeOrderNotReady, "the order is "+o.status())
	}
	o.chain = chain
	s.Trace.Count("ACME certificates")
	s.checkLimits(o.host)
	return s.describe(http.StatusOK, o)
}

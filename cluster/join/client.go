package join

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/base/lasterror"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// ErrRefused is part of an error if a server has answered and said no. Asking again
// does not help then.
var ErrRefused = errors.New("the cluster refused")

// http1 is the protocol of questions that need a connection of their own.
const http1 = "http/1.1"

// Client asks servers to let this machine in. It tries one server after the other,
// again and again, until one answers. So machines may start in any order.
type Client struct {
	// Servers are HOST:PORT addresses. Found, if not nil, returns more of them. It is
	// called in each round.
	Servers []string
	Found   func() []string
	// Retry is the pause between two rounds; zero means one second.
	Retry time.Duration
	// Timeout bounds one attempt at one server; zero means ten seconds.
	Timeout time.Duration
	// DialContext opens the TCP connection; nil means net.Dialer's.
	DialContext Dial
	// Now is the time for which the first server's certificate must be good. With nil its
	// dates do not count, so that a machine with a wrong clock can join: the pin is the proof.
	Now    func() time.Time
	Logger hclog.Logger

	// checkCA, if set, may refuse the pinned CA before a join sends anything. Its error must be permanent.
	checkCA func(*pki.CA) error
}

// Dial opens a connection as net.Dialer.DialContext does.
type Dial = func(ctx context.Context, network, address string) (net.Conn, error)

// Join presents the token. The server's CA is checked against the token's pin
// before anything is sent. It returns when a server has let the machine in or
// has refused (ErrRefused, pki.ErrPin), or with ctx's error and the last one.
func (j *Client) Join(ctx context.Context, token pki.Token, req wire.JoinRequest) (*wire.JoinResponse, *pki.CA, error) {
	var res joinResponse
	query := url.Values{"name": {req.Name}, "address": {req.Address}} // a server without a leader does not read the body
	err := j.ask(ctx, j.pinnedConfig(token), wire.PathJoin+"?"+query.Encode(), token.Reveal(), req, &res)
	if err != nil {
		return nil, nil, fmt.Errorf("join as %s %q: %w", req.Role, req.Name, err)
	}
	ca, err := pki.ParseCA([]byte(res.CA), []byte(res.CAKey))
	if res.Trust != "" {
		ca, err = pki.DecodeCA([]byte(res.Trust))
	}
	if err != nil {
		return nil, nil, fmt.Errorf("join as %s %q: the response is corrupt: %w", req.Role, req.Name, err)
	}
	if ca.Pin() != token.CAPin || ca.ClusterID() != res.ClusterID {
		return nil, nil, fmt.Errorf("join as %s %q: the response: %w", req.Role, req.Name, pki.ErrPin)
	}
	if token.Role == pki.RoleServer && !ca.CanIssue() {
		return nil, nil, fmt.Errorf("join as server %q: the response has no CA key", req.Name)
	}
	return &res.JoinResponse, ca, nil
}

func (j *Client) pinnedConfig(token pki.Token) *tls.Config {
	config := pki.PinnedConfig(token.CAPin, j.Now)
	if j.checkCA == nil {
		return config
	}
	checkPinned := config.VerifyConnection
	config.VerifyConnection = func(cs tls.ConnectionState) error {
		if err := checkPinned(cs); err != nil {
			return err
		}
		ca, err := pki.IssuerIn(cs.PeerCertificates)
		if err != nil {
			return err
		}
		return j.checkCA(ca)
	}
	return config
}

// Enter is the second step of a server: its port is open now, and it asks to become a
// member.
func (j *Client) Enter(ctx context.Context, verifier *pki.Verifier, source *pki.Source, self wire.Server) error {
	var res wire.ServerList
	if err := j.ask(ctx, verifier.PeerConfig(source, http1), pathMembers, "", self, &res); err != nil {
		return fmt.Errorf("become a member of the cluster: %w", err)
	}
	return nil
}

// Renew gets an agent's source a new certificate.
func (j *Client) Renew(ctx context.Context, verifier *pki.Verifier, source *pki.Source) error {
	csr, err := pki.NewCSR(source.Key(), nil)
	if err != nil {
		return err
	}
	var res wire.RenewResponse
	if err := j.ask(ctx, verifier.ClientConfig(source), wire.PathRenew, "", wire.RenewRequest{CSR: string(csr)}, &res); err != nil {
		return fmt.Errorf("renew the certificate: %w", err)
	}
	return source.Install([]byte(res.Certificate))
}

// ask tries one server after the other until one accepts or refuses.
func (j *Client) ask(ctx context.Context, cfg *tls.Config, path, token string, question, answer any) error {
	if len(j.Servers) == 0 && j.Found == nil {
		return errors.New("no server address is known")
	}
	req := rpc.Request{Method: http.MethodPost, Body: question}
	if token != "" {
		req.Header = http.Header{"Authorization": {"Bearer " + token}}
	}
	retry, timeout := j.Retry, j.Timeout
	if retry <= 0 {
		retry = time.Second
	}
	if timeout <= 0 {
		timeout = 10 * time.Second
	}
	if cfg.NextProtos == nil {
		cfg.NextProtos = []string{http1}
	}
	transport := &http.Transport{TLSClientConfig: cfg, DisableKeepAlives: true, DialContext: j.DialContext}
	defer transport.CloseIdleConnections()
	var logged lasterror.Text
	for {
		var failures []error
		servers := j.Servers
		if j.Found != nil {
			servers = slices.Concat(servers, j.Found())
		}
		for _, server := range servers {
			req.URL = "https://" + server + path
			err := askOne(ctx, transport, timeout, server, req, answer)
			if err == nil || permanent(err) {
				return err
			}
			failures = append(failures, err)
		}
		all := errors.Join(failures...)
		if j.Logger != nil && ctx.Err() == nil && logged.IsNew(all) {
			advice := "check that the servers are running and that --join is correct"
			if self, entering := question.(wire.Server); entering { // the leader calls back
				advice = fmt.Sprintf("if the servers run but cannot reach it at %s, set --advertise to an address that they reach, or open that port", self.Address)
			}
			j.Logger.Warn("cannot join the cluster yet; retrying: "+advice, "error", input.ErrorLine(all))
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ctx.Err(), all)
		case <-time.After(retry):
		}
	}
}

// permanent reports whether asking again, or another server, cannot help.
func permanent(err error) bool { return errors.Is(err, ErrRefused) || errors.Is(err, pki.ErrPin) }

func askOne(ctx context.Context, transport *http.Transport, timeout time.Duration, server string, req rpc.Request, answer any) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := rpc.CallInto(ctx, transport.RoundTrip, req, answer)
	switch status := rpc.ResponseStatus(err); {
	case err == nil:
		return nil
	case status == http.StatusGone:
		return fmt.Errorf("server %s: %w: %w: %w", server, ErrRefused, consensus.ErrRemoved, err)
	case status == statusCopied:
		return fmt.Errorf("server %s: %w: %w", server, ErrRefused, copiedError(err.Error()))
	case status/100 == 4 && status != http.StatusTooManyRequests:
		return fmt.Errorf("server %s: %w: %w", server, ErrRefused, err)
	}
	return fmt.Errorf("server %s: %w", server, err)
}

// AskOnce asks one server once and decodes its answer in JSON.
func AskOnce(ctx context.Context, dial Dial, cfg *tls.Config, method, address, path string, answer any) (err error) {
	if cfg.NextProtos == nil {
		cfg.NextProtos = []string{http1}
	}
	transport := &http.Transport{TLSClientConfig: cfg, DisableKeepAlives: true, DialContext: dial}
	defer transport.CloseIdleConnections()
	err = rpc.CallInto(ctx, transport.RoundTrip, rpc.Request{Method: method, URL: "https://" + address + path}, answer)
	if rpc.ResponseStatus(err) != 0 {
		return fmt.Errorf("%s: %w", address, err)
	}
	return err
}

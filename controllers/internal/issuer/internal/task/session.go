package task

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/mholt/acmez/v3/acme"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"
)

// session is one task's conversation with an ACME CA.
type session struct {
	Task
	runner    Runner
	client    *acme.Client
	account   acme.Account
	transport *transport
}

func (r Runner) askCA(ctx context.Context, t Task) (out Result) {
	key, err := parseKey(t.Account.Key)
	if err != nil {
		return Result{Err: fmt.Errorf("the account's key: %w", err)}
	}
	s := &session{Task: t, runner: r, account: acme.Account{PrivateKey: key, Location: t.Account.URL}}
	if s.transport, err = newTransport(t.Account.Trust); err != nil {
		return Result{Err: err}
	}
	defer s.transport.base.CloseIdleConnections()
	s.client = &acme.Client{Directory: t.Account.Directory, UserAgent: "shepherd", HTTPClient: &http.Client{Transport: s.transport, Timeout: requestTimeout}}
	switch t.Kind {
	case Register:
		out.URL, err = s.register(ctx)
	case ChangeKey:
		err = s.changeKey(ctx)
	case PlaceOrder:
		out.URL, err = s.place(ctx)
	case FindOrder:
		out.URL, err = s.find(ctx)
	case AdvanceOrder:
		out, err = s.advance(ctx)
	case RenewalInfo:
		out.Window, err = s.renewalWindow(ctx)
	default:
		err = errors.New("unknown task")
	}
	out.Err, out.RetryAfter = s.classify(err), s.transport.retryAfter
	if errors.Is(out.Err, ErrUnauthorized) && t.Kind != Register && s.isDeactivated(ctx) {
		out.Err = fmt.Errorf("%w: %s", ErrNoAccount, out.Err.Error())
	}
	return out
}

func parseKey(text []byte) (crypto.Signer, error) {
	key, err := keyutil.ParsePrivateKeyPEM(text)
	if err != nil {
		return nil, err
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, fmt.Errorf("a %T cannot sign", key)
	}
	return signer, nil
}

// classify wraps an error of the library in the one that the planner acts on.
func (s *session) classify(err error) error {
	problem, isProblem := errors.AsType[acme.Problem](err)
	switch {
	case err == nil:
		return nil
	case problem.Type == acme.ProblemTypeRateLimited:
		return fmt.Errorf("%w: %s", ErrRateLimited, describe(&problem))
	case s.transport.status == http.StatusTooManyRequests:
		return fmt.Errorf("%w: %w", ErrRateLimited, s.transport.failure)
	case s.transport.failure != nil:
		return s.transport.failure
	case problem.Type == acme.ProblemTypeAccountDoesNotExist:
		return ErrNoAccount
	case problem.Type == acme.ProblemTypeUnauthorized:
		return fmt.Errorf("%w: %s", ErrUnauthorized, describe(&problem))
	case isProblem && s.refused(err):
		refusal := HostsError{Err: fmt.Errorf("%w: %s", ErrRequestRefused, describe(&problem))}
		for _, sub := range problem.Subproblems {
			refusal.Hosts = append(refusal.Hosts, sub.Identifier.Value)
		}
		return refusal
	}
	return err
}

// isDeactivated asks the CA about the account. CAs have no error type of its own for that.
func (s *session) isDeactivated(ctx context.Context) bool {
	account, err := s.client.GetAccount(ctx, s.account)
	return errors.Is(s.classify(err), ErrUnauthorized) || err == nil && isClosed(account)
}

func isClosed(a acme.Account) bool {
	return a.Status == acme.StatusDeactivated || a.Status == acme.StatusRevoked
}

// refused reports whether the CA has understood a request, and turned it down.
func (s *session) refused(err error) bool {
	problem, ok := errors.AsType[acme.Problem](err)
	return ok && s.transport.failure == nil && problem.Type != acme.ProblemTypeBadNonce && problem.Type != acme.ProblemTypeRateLimited
}

func describe(p *acme.Problem) string {
	if p == nil {
		return "it gave no reason"
	}
	text := p.Detail
	for _, sub := range p.Subproblems {
		text += "; " + sub.Identifier.Value + ": " + sub.Detail
	}
	if p.Instance != "" {
		text += "; see " + p.Instance
	}
	return fmt.Sprintf("%.600s (%.80s)", text, p.Type)
}

// register creates the account or finds it by its key, and brings its contact up to date.
func (s *session) register(ctx context.Context) (string, error) {
	want := acme.Account{PrivateKey: s.account.PrivateKey, TermsOfServiceAgreed: true}
	if s.Account.Email != "" {
		want.Contact = []string{"mailto:" + s.Account.Email}
	}
	got, err := s.client.NewAccount(ctx, want)
	switch {
	case err != nil:
		return "", err
	case isClosed(got):
		return "", fmt.Errorf("%w: the account is %s", ErrUnauthorized, got.Status)
	case got.Location == "":
		return "", errors.New("the CA's response has no Location")
	case s.transport.status == http.StatusOK && s.Account.Email != "": // it existed, and the CA has ignored the contact
		_, err = s.client.UpdateAccount(ctx, acme.Account{PrivateKey: want.PrivateKey, Location: got.Location, Contact: []string{"mailto:" + s.Account.Email}})
	}
	return got.Location, err
}

// changeKey succeeds once the old key opens no account. If the CA refuses the rollover, it deactivates the account.
func (s *session) changeKey(ctx context.Context) error {
	next, err := parseKey(s.Key)
	if err != nil {
		return fmt.Errorf("the account's next key: %w", err)
	}
	old, err := s.client.GetAccount(ctx, s.account)
	if cause := s.classify(err); errors.Is(cause, ErrNoAccount) || errors.Is(cause, ErrUnauthorized) || (err == nil && isClosed(old)) {
		return nil // as after a rollover whose response was lost
	}
	if err != nil {
		return err
	}
	directory, err := s.client.GetDirectory(ctx)
	if err != nil {
		return err
	}
	account := acme.Account{PrivateKey: s.account.PrivateKey, Location: old.Location}
	if directory.KeyChange != "" {
		if _, err := s.client.AccountKeyRollover(ctx, account, next); !s.refused(err) {
			return err
		}
	}
	account.Status = acme.StatusDeactivated
	_, err = s.client.UpdateAccount(ctx, account)
	return err
}

// renewalWindow returns when the CA wants the certificate renewed (RFC 9773), or zero times.
func (s *session) renewalWindow(ctx context.Context) (window [2]time.Time, err error) {
	chain, err := cert.ParseCertsPEM(s.Current)
	if err != nil {
		return window, err
	}
	info, err := s.client.GetRenewalInfo(ctx, chain[0])
	if errors.Is(err, acme.ErrUnsupported) {
		return window, nil
	}
	return [2]time.Time{info.SuggestedWindow.Start, info.SuggestedWindow.End}, err
}

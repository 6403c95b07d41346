// Package task does the I/O and the cryptography of the issuer controller, beside its loop.
//
// A Task is built from replicated state alone, and ends as soon as it has learned something that
// must be replicated before the CA hears more. All tasks but PlaceOrder may be repeated.
package task

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"
)

// timeout limits a task, with all of its requests and waits.
const timeout = 2 * time.Minute

// Kind is what a task does.
type Kind string

// The kinds of tasks, each with the fields of Result that it sets.
const (
	NewKey       Kind = "generate a key"               // Key
	Register     Kind = "register the ACME account"    // URL
	ChangeKey    Kind = "replace the account's key"    // none
	Check        Kind = "check the host names"         // Key, for the certificate
	PlaceOrder   Kind = "place the order"              // URL
	FindOrder    Kind = "look for an unfinished order" // URL, if there is one
	AdvanceOrder Kind = "complete the order"           // Challenges or Chain
	RenewalInfo  Kind = "read the renewal information" // Window, if the CA has one, and RetryAfter
	NewCA        Kind = "generate the private CA"      // Key and Chain
	Sign         Kind = "sign with the private CA"     // Key and Chain
)

// Task is one step. Keys and certificates are in PEM.
type Task struct {
	Kind  Kind
	Now   time.Time // cluster time
	Hosts []string

	Account    Account
	Order      string      // its URL
	Key        []byte      // of the certificate that is ordered, or the account's next one
	Current    []byte      // the certificate that is renewed, if any
	Challenges []Challenge // those that the ingress nodes have been given
	Addresses  Addresses
	// Proven are the hosts that this CA has validated for the cluster before; see check.
	Proven []string

	CA KeyPair // the private one
	// ClusterCAs must never sign for a site.
	ClusterCAs []byte
}

// Account is an account at an ACME CA.
type Account struct {
	Directory string
	Trust     []byte // verifies the CA's server; empty for the system's roots
	Email     string
	Key       []byte
	URL       string // empty before Register
}

// KeyPair is a certificate chain with its key.
type KeyPair struct{ Chain, Key []byte }

// Challenge is an HTTP-01 response.
type Challenge struct {
	Host     string `json:"host"`
	Token    string `json:"token"`
	Response string `json:"response"`
}

// Addresses are where a host name may point. No tenant can change them.
type Addresses struct {
	Own    []netip.Addr   // the VIP and the ingress nodes
	Public []netip.Prefix // forward to those, says the administrator; never dialled
}

// Result is what a task has found. If Err is set, only RetryAfter counts too.
type Result struct {
	Err        error
	RetryAfter time.Duration // what the CA has asked for

	KeyPair
	URL        string
	Challenges []Challenge
	Window     [2]time.Time
}

// The errors that the planner tells apart. After any other one, the outcome is unknown.
var (
	// ErrRejected means that the CA has refused, and no order is left.
	ErrRejected = errors.New("the CA refused")
	// ErrRequestRefused is an ErrRejected of one request, which may have left the order intact.
	ErrRequestRefused = fmt.Errorf("%w", ErrRejected)
	// ErrUnauthorized is an ErrRequestRefused because of the account.
	ErrUnauthorized = fmt.Errorf("%w", ErrRequestRefused)
	// ErrUnfinished means that the CA responds, and has not finished the order within the task.
	ErrUnfinished = errors.New("the CA has not finished the order")
	// ErrRateLimited means that the CA has not processed the request.
	ErrRateLimited = errors.New("the CA's rate limit is reached")
	// ErrNoAccount means that the CA does not know the account, or has deactivated it.
	ErrNoAccount = errors.New("the CA does not know the account")
	// ErrNotHere means that requests for a host name do not arrive at the proxy.
	ErrNotHere = errors.New("does not lead to this cluster")
)

// HostsError is an error that only some of a task's hosts have caused.
type HostsError struct {
	Hosts []string
	Err   error
}

func (e HostsError) Error() string { return e.Err.Error() }
func (e HostsError) Unwrap() error { return e.Err }

// Runner runs tasks. It is safe for concurrent use.
type Runner struct {
	// Lookup resolves a host name. Nil means the system's resolver.
	Lookup func(ctx context.Context, host string) ([]netip.Addr, error)
	// HTTPPort is the proxy's. Zero means 80.
	HTTPPort uint16
	// PropagationTimeout, if set, replaces propagationTimeout.
	PropagationTimeout time.Duration
}

// Run does one task.
func (r Runner) Run(ctx context.Context, t Task) (out Result) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	switch t.Kind {
	case NewKey:
		_, out.Key, out.Err = newKey()
	case Check:
		if out.Err = r.check(ctx, t); out.Err == nil {
			_, out.Key, out.Err = newKey()
		}
	case NewCA:
		out.KeyPair, out.Err = newCA(t.Now)
	case Sign:
		out.KeyPair, out.Err = sign(t)
	default:
		out = r.askCA(ctx, t)
	}
	if out.Err != nil && !errors.Is(out.Err, ErrNotHere) {
		out.Err = fmt.Errorf("%s: %w", t.Kind, out.Err)
	}
	return out
}

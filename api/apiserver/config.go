package apiserver

import (
	"context"
	"crypto/tls"
	"errors"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/apiserver/audit"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/write"
	"github.com/shepherd-project/shepherd/api/apiserver/token"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// Leader is the leader's side of consensus, which the decision of a write needs.
type Leader interface {
	// Leadership gives the current term, and whether this replica leads in it
	// and has applied all that was committed before.
	Leadership() (term uint64, leading bool)
	// Propose replicates one command and gives its outcome.
	Propose(context.Context, fsm.Command) (fsm.Result, error)
	// Now is the cluster's time.
	Now() time.Time
}

// Consensus is what the API needs of the replicated machine. *consensus.Node is one.
type Consensus interface {
	Leader
	// ReadIndex returns once the local store holds everything that was
	// acknowledged, by any replica, before the call.
	ReadIndex(context.Context) error
	// Forward has the leader, wherever it is, handle a write exactly once.
	Forward(context.Context, *wire.Request) (*wire.Response, error)
	// Heartbeat records that a node is alive, and returns how many replicas know it
	// once that is a majority.
	Heartbeat(ctx context.Context, node string) (int, error)
}

// Config is what a Server is made of. The first three fields must be set; the
// rest have defaults, see DefaultConfig.
type Config struct {
	Store     *fsm.Store
	Consensus Consensus
	// Authenticate gives the caller's identity from its verified certificate; false
	// means that it brought no valid one.
	Authenticate func(*http.Request) (Identity, bool)
	// CheckNode returns why an agent's certificate, named by Identity.NodeKey, is revoked in a
	// view, or nil. A nil function revokes none.
	CheckNode func(view *fsm.View, node, key string) error
	// Tokens are those of service accounts. Nil: there are none.
	Tokens *token.Authority
	// FrontProxy returns the client certificate for extension API servers. It may be nil.
	FrontProxy func() (*tls.Certificate, error)
	// PauseReads stops reading from a request's connection until that is resumed, or dropped. It returns nil if
	// it cannot, and may be nil itself. A server that is short of CPU time does that to a user who floods it with writes.
	PauseReads func(*http.Request) (resume, drop func())
	// OIDC is the provider of OpenID Connect that knows the users, if there is one.
	OIDC token.ProviderConfig
	// Ready is nil while this replica may serve; its error is shown by /readyz.
	// A nil function means always ready.
	Ready func() error
	// CaughtUp reports whether this replica has completed a read index since its start. Until then it says
	// nothing about the state. Nil: it has.
	CaughtUp func() bool
	// Serving returns a context that ends when this replica's state may be stale. Watches
	// end with it, and new ones need a read index. Nil: it never ends.
	Serving func() context.Context
	// Streams holds the agents' sessions, over which logs travel. Made when nil.
	Streams *Streams
	// Decoder is the cache of typed objects. Made when nil.
	Decoder *resource.Decoder
	// Index is the index of Store. Made when nil.
	Index *index.Index
	// Registry takes this server's metrics and is what /metrics shows. Made when nil.
	Registry *prometheus.Registry
	Logger   hclog.Logger
	// Paths and Reports are served beside the Kubernetes API.
	Paths   Paths
	Reports Reports
	// NodeUsage returns the leader's last measurement of a node, or nil. It must not wait. It may be nil.
	NodeUsage func(node string) *wire.NodeUsage
	// EarlierServer returns the name of a server that runs an earlier release, or "". It may be nil.
	EarlierServer func() string
	// CheckSite serves siteprobe.BackendPath. It may be nil.
	CheckSite func(context.Context, routetable.RouteHost) (routetable.CheckResult, error)
	// Audit records audit events. It may be nil.
	Audit interface {
		Record(e *audit.Event, sender string)
	}

	// MemoryLimit is the memory that this server may use, in bytes; it may change. A third of it
	// is the budget of requests. Nil means 16 GiB.
	MemoryLimit *atomic.Int64
	// StorageQuota replaces Write.MaxStateBytes with a value that may change. It may be nil.
	StorageQuota *atomic.Int64

	MaxRequestBytes   int64         // a larger body gets 413
	MaxRequests       int64         // in flight; a client beyond its per-client limit gets 429
	MaxWatches        int64         // the same for watches and logs
	MaxUnreadBytes    int64         // the most that the memory budget has for large responses
	DecoderBytes      int           // size of the typed object cache
	EncoderBytes      int           // size of the cache of encoded objects
	RequestTimeout    time.Duration // of anything but watches and logs
	RevisionWait      time.Duration // how long a read waits for a revision from the future
	WatchMin          time.Duration // a watch without timeoutSeconds lasts between
	WatchMax          time.Duration // WatchMin and WatchMax, at random
	BookmarkInterval  time.Duration // between bookmarks of a watch that asked for them
	WatchWriteTimeout time.Duration // a client that takes longer to read 64 KB of a response or a watch is cut off
	StreamDialTimeout time.Duration // how long a log request waits for the node's session

	Write WriteConfig // of the write side
}

// DefaultConfig has every setting but the ones that must be given.
func DefaultConfig() Config {
	return Config{
		MaxRequestBytes:   3 << 20,
		MaxRequests:       16384,
		MaxWatches:        32768,
		MaxUnreadBytes:    256 << 20,
		DecoderBytes:      32 << 20,
		EncoderBytes:      16 << 20,
		RequestTimeout:    60 * time.Second,
		RevisionWait:      3 * time.Second,
		WatchMin:          30 * time.Minute,
		WatchMax:          60 * time.Minute,
		BookmarkInterval:  time.Minute,
		WatchWriteTimeout: 20 * time.Second,
		StreamDialTimeout: 5 * time.Second,
		Write:             DefaultWriteConfig(),
	}
}

// Validate names the first setting that is missing or out of range.
func (c *Config) Validate() error {
	switch {
	case c.Store == nil:
		return errors.New("api: Store is missing")
	case c.Consensus == nil:
		return errors.New("api: Consensus is missing")
	case c.Authenticate == nil:
		return errors.New("api: Authenticate is missing")
	case c.MaxRequestBytes <= 0:
		return errors.New("api: MaxRequestBytes must be positive")
	case c.MaxRequests <= 0 || c.MaxWatches <= 0 || c.MaxUnreadBytes <= 0:
		return errors.New("api: MaxRequests, MaxWatches and MaxUnreadBytes must be positive")
	case c.DecoderBytes < 0 || c.EncoderBytes < 0:
		return errors.New("api: cache sizes must not be negative")
	case c.RequestTimeout <= 0 || c.RevisionWait <= 0 || c.BookmarkInterval <= 0 ||
		c.WatchWriteTimeout <= 0 || c.StreamDialTimeout <= 0:
		return errors.New("api: timeouts must be positive")
	case c.WatchMin <= 0 || c.WatchMax < c.WatchMin:
		return errors.New("api: WatchMin must be positive and at most WatchMax")
	}
	return errors.Join(c.OIDC.Validate(), c.Write.Validate())
}

// WriteConfig is the settings of the write side.
type WriteConfig struct {
	// MaxBufferedBytes is the most that the memory budget has for large bodies.
	MaxBufferedBytes int64
	// MaxStateBytes is the storage quota, measured by fsm's View.Size; 0 means no limit. The setting
	// of the leader counts.
	MaxStateBytes int64
	// EvictionGrace is what the default tolerations of new pods state.
	EvictionGrace time.Duration
	// MaxAtOnce is how many writes this replica gives to the leader at once. More of them
	// wait here, by their flows.
	MaxAtOnce int
	// BodyTimeout is how long a client may take for one part of a body. The first part
	// is 4 KB. Each later part is three times as large as all that came before it.
	BodyTimeout time.Duration
	// DecisionTimeout limits the leader's work on one request, the proposal included. It does not
	// depend on the client's timeout.
	DecisionTimeout time.Duration
	// MaxPlans is how often the leader plans a request anew because what it
	// depended on has changed meanwhile.
	MaxPlans int
	// Services is where their addresses and ports come from.
	Services resource.ServiceRanges
	// Rand draws UIDs, name suffixes and addresses. Nil means the system's
	// randomness. The Server is its only user once it is given.
	Rand *rand.Rand
}

// DefaultWriteConfig has every setting.
func DefaultWriteConfig() WriteConfig {
	return WriteConfig{
		MaxBufferedBytes: 64 << 20,
		MaxAtOnce:        512,
		BodyTimeout:      30 * time.Second,
		DecisionTimeout:  30 * time.Second,
		EvictionGrace:    time.Minute,
		MaxPlans:         32,
		Services:         resource.ServiceRanges{CIDR: netip.MustParsePrefix("10.43.0.0/16"), NodePortFirst: 30000, NodePortLast: 32767},
	}
}

// Validate names the first setting that is out of range.
func (c *WriteConfig) Validate() error {
	switch {
	case c.MaxBufferedBytes <= 0:
		return errors.New("api: MaxBufferedBytes must be positive")
	case c.MaxStateBytes < 0:
		return errors.New("api: MaxStateBytes must not be negative")
	case c.MaxAtOnce <= 0:
		return errors.New("api: MaxAtOnce must be positive")
	case c.BodyTimeout <= 0:
		return errors.New("api: BodyTimeout must be positive")
	case c.DecisionTimeout <= 0:
		return errors.New("api: DecisionTimeout must be positive")
	case c.MaxPlans <= 0:
		return errors.New("api: MaxPlans must be positive")
	}
	return c.Services.Validate()
}

// StateReserve is how large the state may become if its limit for users is so many bytes.
// Controllers need the rest to replace pods, and clients to renew their leases.
func StateReserve(limit int64) int64 { return write.StateReserve(limit) }

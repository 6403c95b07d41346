package controllers

import (
	"context"
	"crypto/x509"
	"fmt"
	"math/rand/v2"
	"net/url"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/fsm"
)

// Deps is what controllers need of the server that they run in. The functions
// must be safe for concurrent use.
type Deps struct {
	Store   *fsm.Store
	Decoder *resource.Decoder
	// Index follows Store. If it is nil, each term of leadership builds its own.
	Index *index.Index
	// Admission is the API server's chain. If it is nil, only the built-in steps run.
	Admission *admission.Chain
	// Propose puts a command into the log and returns the result of applying it. It
	// works only while this server leads. After an error it may be unknown whether the
	// command was applied.
	Propose func(context.Context, fsm.Command) (fsm.Result, error)
	// Ages returns the time since each node's last heartbeat, according to a quorum of the servers.
	// If it fails, no node is marked as lost.
	Ages func(context.Context) (map[string]time.Duration, error)
	// TimeoutScale returns by how much the servers have widened their timeouts, because they respond
	// late. It may be nil.
	TimeoutScale func() int
	// Probes is what the agents report about silent nodes. If it is nil, no node gets an early verdict.
	Probes ProbeSource
	// Agents may be nil. Then no node is found frozen or silent.
	Agents Agents
	// Proxies may be nil. Then no rollout waits for a pod's port, or has a trial.
	Proxies Proxies
	// Usage asks the agents of some nodes for the resource usage of their pods. It omits those that
	// do not respond, and returns the error of one of them. It may be nil.
	Usage func(ctx context.Context, nodes []string) (map[string]*wire.Usage, error)
	// Servers returns the HOST:PORT addresses of the API servers, for the endpoints of
	// service default/kubernetes, and of those that cannot serve clients. It may be nil.
	Servers func() (all, unfit []string)
	// Members lists the servers. It may be nil.
	Members func() []wire.Server
	// RootCA returns the CA certificate, in PEM, with which pods verify the API servers. It may be
	// nil.
	RootCA func() string
	// ClientCA is RootCA for verifying the API's clients. It may be nil.
	ClientCA func() string
	// ReplacedCA identifies the last replacement of the cluster's CA, if that is complete, and is otherwise empty. It may be nil.
	ReplacedCA func(*fsm.View) string
	// Aggregator may be nil.
	Aggregator Aggregator
	// FrontProxyCA returns the CA certificates, in PEM, with which extension API servers verify the API
	// servers. It may be nil.
	FrontProxyCA func() string
	// IssueUser may be nil.
	IssueUser IssueUser
	// FillTokenSecret is token.Authority.FillSecret. It may be nil.
	FillTokenSecret func(secret *corev1.Secret, account *corev1.ServiceAccount, rootCA string) error
	// StartDelay is the time from the start of a leadership to that of the controllers. The requests that
	// have waited for a leader get the CPU first, because each controller begins by reading all its objects.
	StartDelay time.Duration
	// Now is the cluster time.
	Now func() time.Time
	// Rand seeds the random source of each loop. Only the Manager draws from
	// it, on the goroutine of its Run.
	Rand *rand.Rand

	Config config.Config
	Logger hclog.Logger
	// Registerer takes the metrics. It may be nil.
	Registerer prometheus.Registerer
	// Fatal ends the process; it is called when a loop does not stop. Nil
	// means exit code 2.
	Fatal func(error)
	// Started, if set, is called when the loops of a term have been started.
	Started func(term uint64)
}

func (d *Deps) validate() error {
	switch {
	case d.Store == nil:
		return fmt.Errorf("controllers: no store")
	case d.Decoder == nil:
		return fmt.Errorf("controllers: no decoder")
	case d.Propose == nil || d.Ages == nil || d.Now == nil:
		return fmt.Errorf("controllers: Propose, Ages and Now must be set")
	case d.Rand == nil:
		return fmt.Errorf("controllers: no random source")
	}
	return d.Config.Validate()
}

// Leadership reports whether this server is the Raft leader.
type Leadership interface {
	// Leadership returns the term, and whether this server leads in it and
	// has applied everything that was committed before.
	Leadership() (term uint64, leading bool)
	// LeadershipChanged returns a channel that is closed when Leadership may return
	// something else. Take the channel first, and call Leadership after it.
	LeadershipChanged() <-chan struct{}
}

// ProbeSource is what one server knows of the agents' probes and heartbeats. consensus.Node is one.
type ProbeSource interface {
	// ProbeReports returns the current reports of silent nodes, by observer.
	ProbeReports() map[string]wire.ProbeReport
	// ProbeReportsChanged receives a value after a report has arrived.
	ProbeReportsChanged() <-chan struct{}
	// LocalAges returns the time since each node's last heartbeat. It does not block.
	LocalAges() map[string]time.Duration
}

// Agents are the agents' connections to this server. apiserver.Streams is one.
type Agents interface {
	// Nodes returns the nodes whose agents are connected, sorted.
	Nodes() []string
	// Ping reports whether an agent responds before ctx ends, or ignores a ping that has reached its machine.
	Ping(ctx context.Context, node string) (responded, ignored bool)
}

// Proxies are the ingress proxies, which compare the revisions of a Deployment. monitor.Monitor is one.
type Proxies = deployment.Proxies

// Aggregator reaches the extension API servers. apiserver.Server has one.
type Aggregator interface {
	// Availability returns the result of the latest probes by APIService. It does not block.
	Availability() map[types.UID]apiregistrationv1.APIServiceCondition
	// EmptyNamespace starts to delete what extensions have in a namespace, and says what is still
	// awaited. It does not block.
	EmptyNamespace(name string, uid types.UID) (waiting []string)
	// Get decodes the JSON at a path below a group version.
	Get(ctx context.Context, gv schema.GroupVersion, path string, query url.Values, into any) error
}

// IssueUser signs a client certificate for a user of the API.
type IssueUser func(request *x509.CertificateRequest, ttl time.Duration) (certificate []byte, err error)

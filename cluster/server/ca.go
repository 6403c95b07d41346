package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/apiserver/token"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/server/internal/optional"
	"github.com/shepherd-project/shepherd/fsm"
)

// A server's part in a replacement of the CA (see join.CARecord).

// bridgeInterval is how often the leader looks for containers that need the CA's bridge.
const bridgeInterval = time.Minute

// errReplacedCA is the reason to refuse an administrator's certificate of a former CA.
var errReplacedCA = errors.New("this kubeconfig is from before `sheepctl cluster rotate-ca`: copy " +
	join.KubeconfigFile + " from a server again")

// derivedKeys are what a server derives from the keys of its CA, beside those of the tokens.
type derivedKeys struct {
	frontProxy   *pki.FrontProxy // of the key that issues
	frontProxyCA string          // of all accepted keys
}

// caKeeper makes the server follow the record of the CA, and keeps what the server derives from the CA.
// Only upkeep may call run.
type caKeeper struct {
	srv *instance

	derived   atomic.Pointer[derivedKeys]
	state     atomic.Pointer[join.ServerCA]
	announced atomic.Pointer[string] // the value of join.HeaderCAStage

	// These belong to run.
	followed      *fsm.Object // the record that is in use
	stage         string
	failing       trouble
	reported      bool
	bridgeChecked time.Time
}

// deriveKeys makes the tokens and the front proxy follow the CA.
func (k *caKeeper) deriveKeys() error {
	var keys derivedKeys
	var sources []token.KeySource
	for _, ca := range k.srv.home.CA.Accepted() {
		proxy, err := ca.FrontProxy()
		if err != nil {
			return err
		}
		if keys.frontProxy == nil {
			keys.frontProxy = proxy
		}
		keys.frontProxyCA += string(proxy.CertPEM())
		sources = append(sources, ca.SigningKey)
	}
	k.derived.Store(&keys)
	return k.srv.tokens.SetKeys(sources[0], sources[1:]...)
}

func (k *caKeeper) frontProxyClient() (*tls.Certificate, error) {
	return k.derived.Load().frontProxy.Client(k.srv.now())
}

func (k *caKeeper) describe() join.ServerCA {
	if state := k.state.Load(); state != nil {
		return *state
	}
	return join.ServerCA{}
}

// run needs a state that has caught up. A failure keeps the server ready, because its peers still accept it in the phase before.
func (k *caKeeper) run(ctx context.Context) {
	srv := k.srv
	var problem string
	if err := k.follow(); err != nil {
		problem = err.Error()
		if k.failing.worthALine(time.Now()) {
			srv.logger.Warn("cannot follow the replacement of the cluster's CA; retrying", "error", err)
		}
	}
	k.state.Store(&join.ServerCA{Stage: k.stage, Admin: pki.AdminCredentialOf(srv.home.Admin.Leaf()), Problem: problem})

	if _, leading := srv.node.Leadership(); !leading || !srv.home.CA.HasBridge() || time.Since(k.bridgeChecked) < bridgeInterval {
		return
	}
	k.bridgeChecked = time.Now()
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	if err := srv.gate.EndBridge(ctx); err != nil {
		srv.logger.Debug("cannot check whether pods still need the former CA", "error", err)
	}
}

func (k *caKeeper) follow() error {
	view := k.srv.store.View()
	object := view.Get(join.CAKey)
	if object == k.followed && k.stage != "" {
		return nil
	}
	record, err := join.ReadCARecord(view)
	if err != nil {
		return err
	}
	if record.Phase != join.CADone && !k.reported {
		k.reported = true
		k.reportUnfinished()
	}
	if object != nil {
		if err := k.use(record); err != nil {
			return err
		}
	}
	k.followed, k.stage = object, record.Stage()
	return nil
}

// use can be repeated after a failure of any step.
func (k *caKeeper) use(record join.CARecord) error {
	srv := k.srv
	if err := srv.home.FollowCA(record); err != nil {
		return err
	}
	if err := k.deriveKeys(); err != nil {
		return err
	}
	srv.api.Aggregator.Reconnect()
	closed := srv.port.CloseUntrusted()
	if err := srv.renew(); err != nil {
		return err
	}
	if err := srv.home.WriteKubeconfig(srv.cfg.Advertise, srv.cfg.sharedAddress(), srv.node.Servers()); err != nil {
		return err
	}
	k.announced.Store(new(record.Stage()))
	if record.Phase.AwaitsNodes() {
		srv.serverList.WakeAgents() // or they would learn of the stage with their next heartbeat
	}
	srv.logger.Info("this server follows the cluster's CA", "stage", record.Stage(), "closed connections", closed)
	return nil
}

// reportUnfinished tells `sheepctl doctor` of a replacement that the operator has left.
func (k *caKeeper) reportUnfinished() {
	k.srv.watchInput(optional.Config{
		Check: "ca-rotation", Subject: "the CA", Effect: "the replacement of the CA cannot continue", Remedy: "upgrade this server",
		Try: func(context.Context) (optional.State, error) {
			record, err := join.ReadCARecord(k.srv.store.View())
			if err != nil || record.Phase == join.CADone {
				return optional.State{Evidence: "the replacement of the CA is complete"}, err
			}
			return optional.State{
				Warning: "the replacement of the CA that began at " + record.Began.Format(time.RFC3339) + " is not complete",
				Remedy:  "run `sheepctl cluster rotate-ca` again with its flags, unless that is running",
			}, nil
		},
	})
}

// isOfPodOrNode errs towards yes, because a pod that needs the bridge fails without it.
func (srv *instance) isOfPodOrNode(ip netip.Addr) bool {
	nodes, err := resource.List[*corev1.Node](srv.decoder, srv.store.View(), "nodes", "")
	if err != nil {
		return true
	}
	isAddress := func(a corev1.NodeAddress) bool { return a.Address == ip.String() }
	contains := func(cidr string) bool {
		prefix, err := netip.ParsePrefix(cidr)
		return err == nil && prefix.Contains(ip)
	}
	return slices.ContainsFunc(nodes, func(node *corev1.Node) bool {
		return slices.ContainsFunc(node.Status.Addresses, isAddress) || slices.ContainsFunc(node.Spec.PodCIDRs, contains)
	})
}

// isFormerAdmin reports whether a certificate claims to be an administrator's from before a replacement of the CA.
func (srv *instance) isFormerAdmin(chain []*x509.Certificate) bool {
	if len(chain) == 0 || srv.home.CA.Replacements() == 0 {
		return false
	}
	id, err := pki.FromCertificate(chain[0])
	if err != nil || id.Role != pki.RoleAdmin || id.ClusterID != srv.home.CA.ClusterID() {
		return false
	}
	_, err = srv.undated.Verify(chain)
	return errors.Is(err, pki.ErrForeign)
}

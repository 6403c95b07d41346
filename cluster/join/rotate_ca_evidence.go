package join

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// pathServerCA is where a server asks another one for its ServerCA.
	pathServerCA = wire.PathPrefix + "server-ca"
	// serverCATimeout is the time after which that server counts as off.
	serverCATimeout = 3 * time.Second
)

// ServerCA says how far a server has followed the CARecord.
type ServerCA struct {
	// Stage is on its disk and in use, with its certificates and its kubeconfig.
	Stage string `json:"stage"`
	// Admin is the certificate in that kubeconfig.
	Admin pki.AdminCredential `json:"admin"`
	// Problem is why it cannot follow.
	Problem string `json:"problem,omitempty"`
	// HasTokens says that its token files are valid.
	HasTokens bool `json:"hasTokens"`
}

// evidence is what the members have confirmed. The lists of CAStatus are set.
type evidence struct {
	CAStatus
	// certificates and adminKeys are of the servers that have confirmed the stage.
	certificates []*x509.Certificate
	adminKeys    []string
}

func (e *evidence) await(a Awaited) {
	if len(e.Waiting) < maxListed {
		e.Waiting = append(e.Waiting, a)
	}
}

func outdatedError(members []string) error {
	return fmt.Errorf("the release of %s cannot replace the CA: run `sheepctl cluster upgrade` first", some(members))
}

// some lists the first names.
func some(names []string) string {
	const most = 10
	if len(names) > most {
		return strings.Join(names[:most], ", ") + " and others"
	}
	return strings.Join(names, ", ")
}

func (g *Gate) gatherEvidence(ctx context.Context, view *fsm.View, record CARecord, req CARequest) (e evidence, err error) {
	e.Servers = g.cfg.Cluster.Servers()
	g.gatherServers(ctx, &e, record, AdminGeneration(view))
	if err := g.gatherNodes(&e, view, record, req); err != nil {
		return e, err
	}
	if record.Phase == CATrust && !g.isPublished(view, record) {
		e.await(Awaited{Role: pki.RoleServer, Name: "that leads", Reason: "has not published the new CA for pods yet"})
	}
	for _, name := range req.Without {
		isServer := slices.ContainsFunc(e.Servers, func(s wire.Server) bool { return s.Name == name })
		_, wasServer, _ := consensus.LastRetired(view, name) // an unreadable record makes the name unknown
		isNode := view.Get(fsm.Key{Resource: "nodes", Name: name}) != nil || view.Get(nodeReservation(name)) != nil
		if !isServer && !wasServer && !isNode {
			e.Unknown = append(e.Unknown, name)
		}
	}
	e.BridgedPods, err = g.bridgedPods(view, record, maxListed)
	return e, err
}

func (g *Gate) gatherServers(ctx context.Context, e *evidence, record CARecord, adminGeneration string) {
	type response struct {
		ServerCA
		cert *x509.Certificate
		err  error
	}
	responses := make([]response, len(e.Servers))
	var asking sync.WaitGroup
	for i, s := range e.Servers {
		asking.Go(func() { responses[i].ServerCA, responses[i].cert, responses[i].err = g.askServerCA(ctx, s) })
	}
	asking.Wait()
	for i, r := range responses {
		a := Awaited{Role: pki.RoleServer, Name: e.Servers[i].Name}
		switch {
		case r.err != nil:
			a.Reason, a.Stuck = "does not respond at "+e.Servers[i].Address, true
		case r.Problem != "":
			a.Reason, a.Stuck = "cannot follow: "+r.Problem, true
		case r.Stage != record.Stage(), r.Admin.Generation != adminGeneration:
			a.Reason = "has not confirmed this step yet"
		case record.Phase == CADone && !r.HasTokens:
			a.Reason = "has no new join tokens yet"
		default:
			e.certificates, e.adminKeys = append(e.certificates, r.cert), append(e.adminKeys, r.Admin.Key)
			continue
		}
		e.await(a)
	}
}

// ownCA serves pathServerCA.
func (g *Gate) ownCA(*http.Request) (ServerCA, error) { return g.describeOwnCA(), nil }

func (g *Gate) describeOwnCA() ServerCA {
	own := g.cfg.OwnCA()
	own.HasTokens = g.TokensGood()
	return own
}

// askServerCA also returns the certificate of the server that responds at the member's address.
func (g *Gate) askServerCA(ctx context.Context, s wire.Server) (state ServerCA, _ *x509.Certificate, err error) {
	if s.Name == g.cfg.Name {
		return g.describeOwnCA(), g.cfg.Source.Leaf(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, serverCATimeout)
	defer cancel()
	shown := make(chan *x509.Certificate, 1) // the handshake may outlive the request
	config := g.verifier.PeerConfig(g.cfg.Source, http1)
	config.VerifyConnection = func(cs tls.ConnectionState) error {
		id, err := g.verifier.Verify(cs.PeerCertificates, pki.RoleServer)
		if err != nil {
			return err
		}
		if id.Name != s.ID {
			return fmt.Errorf("%s responds there", id)
		}
		shown <- cs.PeerCertificates[0]
		return nil
	}
	if err := AskOnce(ctx, g.cfg.Dial, config, http.MethodPost, s.Address, pathServerCA, &state); err != nil {
		return state, nil, err
	}
	return state, <-shown, nil
}

func (g *Gate) gatherNodes(e *evidence, view *fsm.View, record CARecord, req CARequest) error {
	nodes, err := resource.List[*corev1.Node](g.cfg.Decoder, view, "nodes", "")
	if err != nil {
		return err
	}
	hasTokens := map[string]bool{}
	if record.Phase == CARenew && !req.Now {
		err = g.eachPod(view, func(pod *corev1.Pod) bool {
			hasTokens[pod.Spec.NodeName] = hasTokens[pod.Spec.NodeName] || mountsToken(pod)
			return true
		})
		if err != nil {
			return err
		}
	}
	for _, node := range nodes {
		if !nodefeature.OwnAgent(node) {
			continue
		}
		if nodefeature.Outdated(node) && len(e.Outdated) < maxListed {
			e.Outdated = append(e.Outdated, "node "+node.Name)
		}
		if !record.Phase.AwaitsNodes() || slices.Contains(req.Without, node.Name) {
			continue
		}
		o, holder, err := readHolder(view, node.Name)
		if err != nil {
			return err
		}
		a := Awaited{Role: pki.RoleAgent, Name: node.Name}
		confirmed := holder.CA.Stage == record.Stage()
		switch {
		case o == nil || holder.KeyHash == noKey:
			a.Reason, a.Stuck = "has a key of which the cluster has no record", true
		case confirmed && (holder.CA.Settled || !hasTokens[node.Name]):
			continue
		case !isReporting(node):
			a.Reason, a.Stuck = "does not respond", true
		case confirmed:
			a.Reason = "pods need about six minutes to read their new tokens. The old key stays valid until then; " +
				"to skip the wait, interrupt this command and repeat it with --now"
		default:
			a.Reason = "has not confirmed this step yet"
		}
		e.await(a)
	}
	return nil
}

func isReporting(node *corev1.Node) bool {
	return !slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown
	})
}

// isPublished reports whether the controllers have put the new CA into the CA file of pods. The same pass tells extension API servers.
func (g *Gate) isPublished(view *fsm.View, record CARecord) bool {
	both, err := pki.DecodeCA([]byte(record.Trust))
	if err != nil {
		return false
	}
	file, found, err := resource.Get[*corev1.ConfigMap](g.cfg.Decoder, view, "configmaps", metav1.NamespaceSystem, resource.RootCAConfigMap)
	return err == nil && found && strings.Contains(file.Data[resource.RootCAKey], string(both.Switched().CertPEM()))
}

// eachPod visits the pods that have not ended, until visit returns false.
func (g *Gate) eachPod(view *fsm.View, visit func(*corev1.Pod) bool) error {
	for o := range view.List("pods", "") {
		decoded, err := g.cfg.Decoder.Decode(o)
		if err != nil {
			return err
		}
		pod := decoded.(*corev1.Pod)
		if !wire.PodFinished(pod) && !visit(pod) {
			break
		}
	}
	return nil
}

func mountsToken(pod *corev1.Pod) bool {
	isToken := func(s corev1.VolumeProjection) bool { return s.ServiceAccountToken != nil }
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.Projected != nil && slices.ContainsFunc(v.Projected.Sources, isToken)
	})
}

// bridgedPods returns the first pods with a token and a container that may have read the old CA file.
func (g *Gate) bridgedPods(view *fsm.View, record CARecord, limit int) (names []string, err error) {
	if record.Bridged.IsZero() {
		return nil, nil
	}
	isEarlier := func(c corev1.ContainerStatus) bool {
		return c.State.Running != nil && c.State.Running.StartedAt.Time.Before(record.Bridged)
	}
	err = g.eachPod(view, func(pod *corev1.Pod) bool {
		containers := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
		if mountsToken(pod) && slices.ContainsFunc(containers, isEarlier) {
			names = append(names, pod.Namespace+"/"+pod.Name)
		}
		return len(names) < limit
	})
	return names, err
}

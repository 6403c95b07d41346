package issuer

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// privateCA is the CA of private names. It is empty until its Secret exists.
type privateCA struct {
	task.KeyPair
	root   []byte // what clients must trust
	origin string
}

func (p *pass) readPrivateCA() *privateCA {
	s := plan.Lookup[*corev1.Secret](p.w, res.Secrets, system, wire.PrivateCA)
	if s == nil {
		return &privateCA{}
	}
	ca := &privateCA{KeyPair: task.KeyPair{Chain: s.Data[corev1.TLSCertKey], Key: s.Data[corev1.TLSPrivateKeyKey]}, root: s.Data[caKey]}
	ca.origin = digest(string(ca.Chain), string(ca.root))
	if len(ca.root) == 0 {
		ca.root = ca.Chain
	}
	return ca
}

func (p *pass) planPrivateCA() {
	result, done := p.run(wire.PrivateCA, "generate", system, func() task.Task { return task.Task{Kind: task.NewCA} })
	c := &plan.Change{}
	c.Fail(result.Err)
	if done && result.Err == nil {
		p.putSecret(c, nil, wire.PrivateCA, corev1.SecretTypeTLS, map[string]any{corev1.TLSCertKey: result.Chain, corev1.TLSPrivateKeyKey: result.Key})
	}
	p.Add(c)
}

// privateValidity returns the time until the last certificate that a private CA has issued for the requests expires.
func (p *pass) privateValidity(requests []*request) (left time.Duration) {
	acme := digest(p.settings("").directory)
	for _, r := range requests {
		if r.issuer != wire.IssuerPrivate {
			continue
		}
		s := p.readSecret(r)
		if s.leaf != nil && !s.foreign && s.origin != acme && s.origin != adopt && len(s.stored.Data[caKey]) > 0 {
			left = max(left, s.leaf.NotAfter.Sub(p.w.Now))
		}
	}
	return left
}

// awaitPrivateCA has a CA generated, unless any site still has a valid certificate of the missing one.
// That CA may be about to be restored or replaced. A new one would replace the certificates of all
// sites, and no client trusts it.
func (c *certificate) awaitPrivateCA() {
	left := c.caNeeded()
	if left == 0 {
		c.generateCA()
		return
	}
	c.RequeueAfter(left)
	c.report(problem{"PrivateCAMissing", fmt.Sprintf("the CA in the Secret %s/%s is gone and sites still use it, so no certificate is issued or renewed: "+
		"restore it, or delete the TLS Secrets of all sites with this event to get a new CA", system, wire.PrivateCA)})
}

func (c *certificate) stepPrivate() {
	ca := c.privateCA()
	if ca.origin == "" {
		c.awaitPrivateCA()
		return
	}
	if !c.due() || c.waits(c.Retry) {
		return
	}
	switch result, done := c.run(task.Sign, func(t *task.Task) { t.CA, t.ClusterCAs = ca.KeyPair, []byte(c.clusterCAs()) }); {
	case !done:
	case result.Err != nil:
		c.fail(reasonFailed, result.Err, checkBackoff.Delay(c.Failures))
	default:
		c.Chain, c.Key = result.Chain, result.Key
		c.enter(storing)
	}
}

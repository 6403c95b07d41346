package issuer

import (
	"fmt"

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

// awaitPrivateCA has a CA generated, unless the site still works with a certificate of the missing one.
// That CA may be about to be restored or replaced, and no client trusts a new one.
func (c *certificate) awaitPrivateCA() {
	if !c.secret.covers(c.Hosts) || len(c.secret.stored.Data[caKey]) == 0 || !c.w.Now.Before(c.secret.leaf.NotAfter) {
		c.generateCA()
		return
	}
	c.RequeueAfter(c.secret.leaf.NotAfter.Sub(c.w.Now))
	c.report(problem{"PrivateCAMissing", fmt.Sprintf("the CA in the Secret %s/%s is gone, so the certificate is not renewed: restore it, or delete the Secret %s to get a new CA for all private names",
		system, wire.PrivateCA, c.Secret)})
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

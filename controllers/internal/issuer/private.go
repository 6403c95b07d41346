package issuer

import (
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

// planPrivateCA generates a CA, unless an administrator has provided one.
func (p *pass) planPrivateCA() *privateCA {
	if s := plan.Lookup[*corev1.Secret](p.w, res.Secrets, system, wire.PrivateCA); s != nil {
		ca := &privateCA{KeyPair: task.KeyPair{Chain: s.Data[corev1.TLSCertKey], Key: s.Data[corev1.TLSPrivateKeyKey]}, root: s.Data[caKey]}
		if ca.origin = digest(string(ca.Chain), string(ca.root)); len(ca.root) == 0 {
			ca.root = ca.Chain
		}
		return ca
	}
	result, done := p.run(wire.PrivateCA, "generate", system, func() task.Task { return task.Task{Kind: task.NewCA} })
	c := &plan.Change{}
	c.Fail(result.Err)
	if done && result.Err == nil {
		p.putSecret(c, nil, wire.PrivateCA, corev1.SecretTypeTLS, map[string]any{corev1.TLSCertKey: result.Chain, corev1.TLSPrivateKeyKey: result.Key})
	}
	p.Add(c)
	return &privateCA{}
}

func (c *certificate) stepPrivate() {
	ca := c.privateCA()
	if ca.origin == "" || !c.due() || c.waits(c.Retry) {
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

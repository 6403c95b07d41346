package ingress

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// The leader copies each certificate in use into a Secret of its own, so that the last good one outlasts
// any process, and reaches nodes that never saw it. A copy is not changed while a host is served with it.
// It belongs to its namespace by UID: a later one of the same name does not get the key.

const (
	copyType corev1.SecretType = "shepherd.io/last-good-certificate"
	// The keys of a copy beside those of the certificate.
	namespaceKey, namespaceUIDKey, secretKey, unusedSinceKey = "namespace", "namespace-uid", "secret", "unused-since"

	// unusedCopyLifetime lets a route be deleted and created again while its Secret is broken.
	unusedCopyLifetime = time.Hour
	// maxUnusedCopies limits those of one namespace, which its quota does not count.
	maxUnusedCopies = 1000
	// copiesPerPass limits the memory of a pass.
	copiesPerPass = 100
)

// copyPrefix is what the names of all copies have before their digest.
var copyPrefix = strings.TrimRight(routes.LastGoodName(routes.Name{}).Name, "0123456789abcdef")

func isCopy(key fsm.Key) bool {
	return key.Namespace == wire.IngressNamespace && strings.HasPrefix(key.Name, copyPrefix)
}

func (p *pass) readCopies() {
	changed := p.storedCopies.Sync(p.View.List(res.Secrets, wire.IngressNamespace), func(stored *fsm.Object) *corev1.Secret {
		if !isCopy(stored.Key) {
			return nil
		}
		return decoder[*corev1.Secret](p)(stored)
	})
	if len(changed) == 0 {
		return
	}
	p.copies, p.copiesSettledFor = map[string]*corev1.Secret{}, nil
	for _, secret := range p.storedCopies.Values() {
		if secret != nil && secret.Type == copyType {
			p.copies[secret.Name] = secret
		}
	}
}

// namespaceUID is empty if there is no such namespace.
func (p *pass) namespaceUID(name string) string {
	if stored := p.lookup(res.Namespaces, routes.Name{Name: name}); stored != nil {
		return stored.UID
	}
	return ""
}

func (p *pass) isOrphan(copied *corev1.Secret) bool {
	uid := p.namespaceUID(string(copied.Data[namespaceKey]))
	return uid == "" || uid != string(copied.Data[namespaceUIDKey])
}

// planCopies writes some of the copies that are out of date. Each write causes another pass.
func (p *pass) planCopies() {
	if p.namespaceUID(wire.IngressNamespace) == "" || !p.NamespaceActive(wire.IngressNamespace) || p.copiesAreSettled() {
		return
	}
	p.copiesSettledFor = nil
	inUse := map[string]routes.Name{}
	for secret := range p.result.Secrets.Keys() {
		inUse[routes.LastGoodName(secret).Name] = secret
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(inUse)), maps.Keys(p.copies))
	slices.Sort(names)
	unused, written := map[string]int{}, 0
	for _, name := range slices.Compact(names) {
		var data map[string][]byte
		old := p.copies[name]
		switch secret, used := inUse[name]; {
		case old != nil && p.isOrphan(old):
		case used:
			data = p.usedCopy(secret, old)
		default:
			data = p.unusedCopy(old, unused)
		}
		c := p.writeCopy(name, old, data)
		p.plan.Add(c)
		written += len(c.Ops)
		if written >= copiesPerPass {
			return
		}
	}
	if written == 0 && len(unused) == 0 {
		p.copiesSettledFor = p.result
	}
}

// copiesAreSettled reports whether the routes use the same certificates as when nothing had to be written.
func (p *pass) copiesAreSettled() bool {
	last := p.copiesSettledFor
	// The keys are enough, because a certificate's content is that of a Secret.
	return last != nil && cowmap.SameKeys(last.Secrets, p.result.Secrets) &&
		cowmap.SameKeys(last.Table.Certificates, p.result.Table.Certificates)
}

// usedCopy returns the data for the copy of a Secret that a route names, or nil for no copy.
func (p *pass) usedCopy(secret routes.Name, old *corev1.Secret) map[string][]byte {
	current, served := p.result.Table.Certificates.Lookup(secret.String())
	needed := p.result.Table.Certificates.Has(routes.LastGoodName(secret).String())
	switch {
	case served && !needed && p.NamespaceActive(secret.Namespace) && !isCopy(fsm.Key{Namespace: secret.Namespace, Name: secret.Name}):
		return map[string][]byte{corev1.TLSCertKey: current.Chain, corev1.TLSPrivateKeyKey: current.Key,
			namespaceKey: []byte(secret.Namespace), namespaceUIDKey: []byte(p.namespaceUID(secret.Namespace)), secretKey: []byte(secret.Name)}
	case old == nil:
		return nil
	}
	data := maps.Clone(old.Data)
	delete(data, unusedSinceKey)
	return data
}

// unusedCopy returns the data of a copy that no route needs, or nil once it is due for deletion. counts
// are the unused copies by namespace.
func (p *pass) unusedCopy(old *corev1.Secret, counts map[string]int) map[string][]byte {
	data, namespace := maps.Clone(old.Data), string(old.Data[namespaceKey])
	since, err := time.Parse(time.RFC3339, string(data[unusedSinceKey]))
	if err != nil { // it was in use until now
		since = p.Timestamp().Time
		data[unusedSinceKey] = []byte(since.Format(time.RFC3339))
	}
	counts[namespace]++
	left := unusedCopyLifetime - p.Elapsed(since)
	if left <= 0 || counts[namespace] > maxUnusedCopies {
		return nil
	}
	p.plan.RequeueAfter(left)
	return data
}

func (p *pass) writeCopy(name string, old *corev1.Secret, data map[string][]byte) *plan.Change {
	c := &plan.Change{}
	switch {
	case old == nil && data == nil:
	case old == nil:
		created := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: wire.IngressNamespace, Name: name}, Type: copyType, Data: data}
		p.PrepareForCreate(created)
		c.IfNamespaceActive(created.Namespace).Create(created)
	case data == nil:
		c.Delete(old, p.Now)
	case !maps.EqualFunc(old.Data, data, bytes.Equal):
		updated := old.DeepCopy()
		updated.Data = data
		c.Update(old, updated)
	}
	return c
}

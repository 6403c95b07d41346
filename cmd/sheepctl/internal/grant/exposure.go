package grant

import (
	"context"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podsecurity "k8s.io/pod-security-admission/api"

	"github.com/shepherd-project/shepherd/api/base/words"
	"github.com/shepherd-project/shepherd/api/wire/access"
)

// Exposure is something that the holder of a grant can reach beyond its role.
type Exposure struct {
	// Reach continues a sentence that begins with the holder's name.
	Reach  string
	Remedy string
}

const (
	becomeRoot = "can become root on the nodes, and read admin.kubeconfig and the CA key on one that is also a server"
	otherPlace = "unless that is intended, revoke the grant and give one for a namespace of its own"
	// issuerRole reads public keys, and all service accounts have it.
	issuerRole = "system:service-account-issuer-discovery"
)

// Audit returns the exposures of each grant that may be in use, by its name.
// Audit changes nothing: only `access grant` labels a namespace.
func (m *Manager) Audit(ctx context.Context) (map[string][]Exposure, error) {
	grants, err := m.List(ctx)
	if err != nil || len(grants) == 0 {
		return nil, err
	}
	a, err := m.newAuditor(ctx)
	if err != nil {
		return nil, err
	}
	found := map[string][]Exposure{}
	for _, g := range grants {
		if g.Status == "Expired" || g.Status == "Revoked" {
			continue
		}
		if found[g.Name], err = a.exposures(g.User); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// confine enforces Pod Security in the namespace of a new grant that can create pods, and warns of
// what its holder can still reach.
func (m *Manager) confine(ctx context.Context, g *Grant, namespace string) error {
	a, err := m.newAuditor(ctx)
	if err != nil {
		return err
	}
	if namespace != "" && a.bindings.of(g.User).in(namespace).createPods() {
		if g.PodSecurity, err = m.enforceBaseline(ctx, namespace); err != nil {
			return err
		}
	}
	found, err := a.exposures(g.User) // it lists the pods again: one may have come before the label
	for _, e := range found {
		m.warn("%s %s. Remedy: %s", g.Name, e.Reach, e.Remedy)
	}
	if err != nil || namespace == "" {
		return err
	}
	return m.warnOfNetwork(ctx, g.Name, a.bindings.of(g.User))
}

// auditor finds exposures.
type auditor struct {
	bindings  bindings
	namespace func(name string) (namespace, error)
}

func (m *Manager) newAuditor(ctx context.Context) (*auditor, error) {
	all, err := m.bindings(ctx)
	if err != nil {
		return nil, err
	}
	cache := map[string]namespace{}
	return &auditor{bindings: all, namespace: func(name string) (namespace, error) {
		if n, found := cache[name]; found {
			return n, nil
		}
		n, err := m.namespace(ctx, name)
		if err == nil {
			cache[name] = n
		}
		return n, err
	}}, nil
}

func (a *auditor) exposures(user string) (found []Exposure, _ error) {
	own := a.bindings.of(user)
	switch everywhere := own.in(""); {
	case everywhere.runCommands():
		return []Exposure{{"can run commands in the pods of all namespaces, kube-system and future ones included, and so " + becomeRoot, otherPlace}}, nil
	case everywhere.useAccounts():
		found = append(found, Exposure{"can get the credentials of service accounts in all namespaces, and use their roles", otherPlace})
	}
	for _, name := range own.namespaces() {
		if !own.in(name).useAccounts() {
			continue
		}
		n, err := a.namespace(name)
		if apierrors.IsNotFound(err) { // it was deleted meanwhile
			continue
		} else if err != nil {
			return nil, err
		}
		if name == metav1.NamespaceSystem {
			found = append(found, Exposure{"can read the cluster's own Secrets in kube-system, such as the keys of its sites", otherPlace})
		}
		found = append(found, a.throughPods(own, n)...)
		found = append(found, a.throughAccounts(own, name)...)
	}
	return found, nil
}

// throughPods returns the first way from the namespace to a node, if there is one.
func (a *auditor) throughPods(own bindings, n namespace) []Exposure {
	const relabel, namespaces = "update patch", "namespaces namespaces/status namespaces/finalize"
	exposed := func(cause, remedy string) []Exposure {
		return []Exposure{{fmt.Sprintf("%s: namespace %s %s", becomeRoot, n.Name, cause), remedy}}
	}
	label := fmt.Sprintf("sheepctl label --overwrite namespace %s %s=%s", n.Name, podsecurity.EnforceLevelLabel, podsecurity.LevelBaseline)
	switch local := own.in(n.Name); {
	case local.runCommands() && len(n.violations) > 0:
		remedy := "move those workloads to another namespace"
		if !n.enforced() {
			remedy += ", then run: " + label
		}
		if n.Name == metav1.NamespaceSystem {
			remedy = otherPlace
		}
		return exposed("has workloads that Pod Security baseline forbids: "+firstFew(n.violations), remedy)
	case !local.createPods():
	case !n.enforced() && n.Name == metav1.NamespaceSystem:
		return exposed("allows privileged pods", otherPlace)
	case !n.enforced():
		return exposed("allows privileged pods", label)
	case own.in("").allowAny(relabel, "", namespaces):
		return exposed("enforces Pod Security, but the holder may change namespaces in the whole cluster", "remove that permission; `sheepctl access list` shows the roles")
	case !local.allowAny(relabel, "", namespaces):
	case !n.locked():
		return exposed("enforces Pod Security, but the holder may remove the label", fmt.Sprintf("sheepctl annotate namespace %s %s=true", n.Name, access.AnnotationPodSecurityLock))
	}
	return nil
}

// throughAccounts finds the namespace's service accounts that may do more than the holder.
func (a *auditor) throughAccounts(own bindings, namespace string) []Exposure {
	var wider []string
	for _, b := range a.bindings {
		account := b.account(namespace)
		if account != "" && b.role != (Role{Name: issuerRole}) && !own.in(b.role.Namespace).cover(b.rules) {
			wider = append(wider, fmt.Sprintf("%s (%s, by the binding %s)", account, b.role, b.name))
		}
	}
	if len(wider) == 0 {
		return nil
	}
	return []Exposure{{"can gain permissions by acting as " + firstFew(wider), "move those service accounts and their workloads to another namespace, or remove the bindings"}}
}

func firstFew(names []string) string {
	const most = 5
	return words.Some(names, most)
}

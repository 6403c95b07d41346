package deleted

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/shepherd-project/shepherd/fsm"
)

var ofRelease = map[string]string{helmName: "shop"}

func mounting(claims []string) (spec corev1.PodSpec) {
	for _, claim := range claims {
		spec.Volumes = append(spec.Volumes, corev1.Volume{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}})
	}
	return spec
}

func (c *cluster) deployment(name string, annotations map[string]string, claims ...string) fsm.Key {
	d := &appsv1.Deployment{Namespace: "shop", Name: name, Annotations: annotations}
	d.Spec.Template.Spec = mounting(claims)
	return c.put("deployments.apps", d)
}

func (c *cluster) pod(name string, claims ...string) fsm.Key {
	return c.put("pods", &corev1.Pod{Namespace: "shop", Name: name, Spec: mounting(claims)})
}

func (c *cluster) service(name string) fsm.Key {
	return c.put("services", &corev1.Service{Namespace: "shop", Name: name})
}

func (c *cluster) binding(name string, annotations map[string]string) fsm.Key {
	return c.put(roleBindings, &rbacv1.RoleBinding{Namespace: "shop", Name: name, Annotations: annotations})
}

func (c *cluster) claim(name string) fsm.Key {
	return c.put(claims, &corev1.PersistentVolumeClaim{Namespace: "shop", Name: name})
}

// install returns a function that uninstalls the release shop.
func (c *cluster) install(objects ...fsm.Key) (uninstall func()) {
	const name = helmSecretPrefix + "shop.v1"
	c.secret(name, "deployed")
	return func() { c.remove(append(objects, c.secret(name, "uninstalling"))...) }
}

func TestWhichEarlierDeletionsAreUndone(t *testing.T) {
	for name, test := range map[string]struct {
		do   func(*cluster)
		want string
	}{
		"a renamed workload": {func(c *cluster) {
			c.remove(c.deployment("db", nil, "data"))
			c.deployment("postgres", nil, "data")
		}, "(-db) postgres"},
		"a renamed workload, and then an emptying": {func(c *cluster) {
			c.remove(c.deployment("db", nil))
			c.remove(c.deployment("postgres", nil))
		}, "(-db) -postgres"},
		"a successor that was created first": {func(c *cluster) {
			old, next := c.deployment("db", nil, "data"), c.deployment("postgres", nil, "data")
			c.remove(old)
			c.now = c.now.Add(2 * together)
			c.remove(next)
		}, "(-db) -postgres"},
		"a rename by Helm, and then an emptying": {func(c *cluster) {
			old := c.deployment("db", ofRelease, "data")
			c.secret(helmSecretPrefix+"shop.v2", "pending-upgrade")
			next := c.deployment("postgres", ofRelease, "data")
			c.remove(old)
			c.secret(helmSecretPrefix+"shop.v2", "deployed")
			c.remove(next)
		}, "(-db) -postgres shop.v2=deployed"},
		"a successor, and a prompt emptying": {func(c *cluster) {
			old := c.deployment("db", nil, "data")
			c.now = c.now.Add(time.Hour)
			c.remove(old, c.deployment("postgres", nil, "data"))
		}, "(-db) -postgres"},
		"cleaning up, and a later emptying": {func(c *cluster) {
			web := c.deployment("web", nil)
			c.remove(c.deployment("retired", nil), c.secret("leaked", ""))
			c.now = c.now.Add(5 * together)
			c.remove(web)
		}, "(-retired) -web (-leaked)"},
		"an uninstall beside an old user of the claim, and another upgrade": {func(c *cluster) {
			c.deployment("browser", nil, "data")
			uninstall := c.install(c.deployment("db", ofRelease, "data"))
			c.now = c.now.Add(time.Hour)
			uninstall()
			c.secret(helmSecretPrefix+"other.v2", "deployed")
		}, "browser -db other.v2=deployed -shop.v1=deployed"},
		"a renamed Service": {func(c *cluster) { c.remove(c.service("v1")); c.service("v2") }, "(-v1) v2"},
		"cleaning up beside a workload": {func(c *cluster) {
			c.deployment("web", nil)
			c.remove(c.deployment("typo", nil), c.claim("scratch"), c.pod("debug"), c.secret("junk", ""), c.binding("intern", nil))
		}, "(-typo) web (-scratch) (-debug) (-intern) (-junk)"},
		"delete -f": {func(c *cluster) {
			junk, all := c.secret("junk", ""), []fsm.Key{c.secret("key", ""), c.deployment("db", nil, "data"), c.service("db"), c.claim("data")}
			plain, deployed := c.binding("plain", nil), c.binding("deployed", map[string]string{"argocd.argoproj.io/tracking-id": "shop"})
			c.remove(junk)
			c.now = c.now.Add(2 * together)
			c.remove(append(all, plain, deployed)...)
		}, "-db -data -deployed (-plain) (-junk) -key -db"},
		"an uninstall beside another workload, and its claim": {func(c *cluster) {
			c.deployment("other", nil)
			data, junk := c.claim("data"), c.secret("junk", "")
			c.install(c.deployment("db", ofRelease, "data"), c.binding("role", ofRelease))()
			c.remove(data, junk)
		}, "-db other -data -role (-junk) -shop.v1=deployed"},
		"an upgrade that renames, and an uninstall": {func(c *cluster) {
			old := c.deployment("db", ofRelease, "data")
			uninstall := c.install(c.deployment("postgres", ofRelease, "data"))
			c.remove(old)
			uninstall()
		}, "(-db) -postgres -shop.v1=deployed"},
		"an uninstall, and a look with a pod": {func(c *cluster) {
			c.install(c.deployment("db", ofRelease, "data"))()
			c.pod("look", "data")
		}, "-db look -shop.v1=deployed"},
		"an uninstall, and a later application": {func(c *cluster) {
			c.install(c.deployment("db", ofRelease))()
			c.deployment("next", nil)
		}, "(-db) next (-shop.v1=deployed)"},
		"an uninstall, while another workload has the claim": {func(c *cluster) {
			c.deployment("next", nil, "data")
			c.install(c.deployment("db", ofRelease, "data"), c.binding("role", ofRelease))()
		}, "(-db) next (-role) (-shop.v1=deployed)"},
		"an uninstall with a hook": {func(c *cluster) {
			c.install(c.deployment("db", ofRelease))()
			c.remove(c.deployment("hook", map[string]string{helmHook: "post-delete"}))
		}, "-db (-hook) -shop.v1=deployed"},
		"a claim that pods still hold": {func(c *cluster) {
			c.deployment("db", nil, "data")
			key := c.claim("data")
			o := c.store.View().Get(key)
			c.apply(fsm.Op{Verb: fsm.Update, Key: o.Key, UID: o.UID, Data: o.Data, Deleting: true})
		}, "db -data"},
		"a Secret among others": {func(c *cluster) { c.secret("key", ""); c.remove(c.secret("leaked", "")) }, "key (-leaked)"},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster(t)
			c.now = c.now.Add(time.Hour)
			test.do(c)
			if got := c.describe(c.deleteShop()); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

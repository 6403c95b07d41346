package routesync

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// tlsIngress has a host name of its own.
func tlsIngress(name, secret string) *networkingv1.Ingress {
	i := webIngress(secret)
	rule := networkingv1.IngressRule{Host: name + ".test"}
	rule.HTTP = &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{
		{Path: "/", PathType: new(networkingv1.PathTypePrefix), Backend: *i.Spec.DefaultBackend}}}
	i.Name = name
	i.Spec.DefaultBackend = nil
	i.Spec.Rules = []networkingv1.IngressRule{rule}
	i.Spec.TLS[0].Hosts = []string{rule.Host}
	return i
}

// Routes and grants change in any order, also while earlier routes still wait for their Secrets.
func TestExactlyTheSecretsInUseAreWatchedAndServed(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		random := rand.New(rand.NewPCG(1, 2))
		anySecret := func() string { return fmt.Sprint("s", random.IntN(6)) }
		anyRoute := func() string { return fmt.Sprint("r", random.IntN(3)) }
		var last *routetable.Table
		keep := func(tables []*routetable.Table) {
			if len(tables) > 0 {
				last = tables[len(tables)-1]
			}
		}
		keys := map[string][]byte{} // by Secret
		renew := func(name string) {
			secret := keyPair(t)
			keys[name] = secret.Data[corev1.TLSPrivateKeyKey]
			keep(w.put("secret "+name, secret))
		}
		secretOf := map[string]string{} // by Ingress
		use := func(route, secret string) {
			secretOf[route] = secret
			keep(w.put("ingress", tlsIngress(route, secret)))
		}
		for n := range 6 {
			renew(fmt.Sprint("s", n))
		}
		use("r0", "s0")
		keep(w.mark(wire.IngressOnly))

		for round := range 200 {
			for range random.IntN(12) {
				switch random.IntN(10) {
				case 0, 1, 2:
					keep(w.put("record", grants(secretOf[anyRoute()])))
				case 3:
					renew(anySecret())
				case 4:
					time.Sleep(secretTimeout)
				default:
					use(anyRoute(), anySecret())
				}
			}
			inUse := slices.Compact(slices.Sorted(maps.Values(secretOf)))
			keep(w.put("record", grants(strings.Join(inUse, "\n"))))

			var watched []string
			for _, name := range slices.Sorted(slices.Values(w.watching())) {
				if secret, ok := strings.CutPrefix(name, "secret "); ok {
					watched = append(watched, secret)
				}
			}
			if !slices.Equal(watched, inUse) || last.Certificates.Len() != len(inUse) {
				t.Fatalf("round %d: %v are watched and %v are served, want %v", round, watched, slices.Sorted(last.Certificates.Keys()), inUse)
			}
			for _, name := range inUse {
				if !bytes.Equal(last.Certificates.Get("a/"+name).Key, keys[name]) {
					t.Fatalf("round %d: the table lacks the present key of %s", round, name)
				}
			}
		}
	})
}

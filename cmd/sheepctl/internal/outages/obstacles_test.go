//go:build linux

package outages

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/agent/simnode"
	"github.com/shepherd-project/shepherd/api/resource"
)

const (
	rightPassword   = "opensesame"
	webPort, dbPort = 8080, 5432
)

// obstacles stand in for the programs of testdata/shop.yaml, and for nftables. A nil value stops nothing.
type obstacles struct {
	lab     *lab
	decoder *resource.Decoder
}

// stop reports whether a pod of the site fails although its database may run. It reads its ConfigMap at each request.
func (o *obstacles) stop(p simnode.Process) bool {
	if o == nil {
		return false
	}
	view := o.lab.server("s1").Store().View()
	settings, found, err := resource.Get[*corev1.ConfigMap](o.decoder, view, "configmaps", "shop", "settings")
	o.lab.check(err)
	if !found || settings.Data["schema"] != "orders" || p.Env["PASSWORD"] != rightPassword {
		return true
	}
	db, found, err := resource.Get[*corev1.Service](o.decoder, view, "services", "shop", "db")
	o.lab.check(err)
	if !found || db.Spec.Ports[0].Port != dbPort || db.Spec.Ports[0].TargetPort.IntVal != dbPort {
		return true
	}
	return !strings.HasSuffix(p.Env["DATABASE_URL"], "/shop") || o.denies("db", dbPort)
}

// block reports whether the proxy cannot connect to a pod.
func (o *obstacles) block(p simnode.Process, port uint16) bool {
	return o != nil && (!strings.HasPrefix(p.Name, "web-") || port != webPort || o.denies("web", webPort))
}

// denies knows only the label app, and ports.
func (o *obstacles) denies(app string, port int32) (isolated bool) {
	const kind = "networkpolicies.networking.k8s.io"
	policies, err := resource.List[*networkingv1.NetworkPolicy](o.decoder, o.lab.server("s1").Store().View(), kind, "shop")
	o.lab.check(err)
	allows := func(rule networkingv1.NetworkPolicyIngressRule) bool {
		return rule.Ports[0].Port == nil || rule.Ports[0].Port.IntVal == port
	}
	for _, p := range policies {
		if selected := p.Spec.PodSelector.MatchLabels["app"]; selected != "" && selected != app {
			continue
		}
		if slices.ContainsFunc(p.Spec.Ingress, allows) {
			return false
		}
		isolated = true
	}
	return isolated
}

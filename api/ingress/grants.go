package ingress

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Keys of Grants beside those in package wire.
const (
	// grantedPorts are the ports of a namespace's listeners, as "8443/HTTPS".
	grantedPorts = "ports"
	// releasedHosts are the host names that stay with a namespace although it no longer uses them.
	releasedHosts = "released-hosts"
	// sharedHosts are the names of other namespaces' listeners under which its routes are served.
	sharedHosts = "shared-hosts"
	// GrantedIngresses are the Ingresses whose status belongs to the proxy.
	GrantedIngresses = "ingresses"
)

// Grants are the sets of things that one namespace may use, by keys such as wire.GrantedHosts. The
// leader records them in a ConfigMap that tenants cannot write. Age alone cannot decide who owns a
// host name, because an old object can be edited to name a newer one's host.
type Grants map[string]cowmap.Set[string]

// Data returns the content of the ConfigMap.
func (g Grants) Data() map[string]string {
	data := map[string]string{}
	for key, items := range g {
		data[key] = strings.Join(slices.Sorted(items.Keys()), "\n")
	}
	return data
}

// Grant adds an item to the grants of a namespace.
func (r *Result) Grant(namespace, key, item string) {
	g := r.Grants[namespace]
	if g == nil {
		g = Grants{}
		r.Grants[namespace] = g
	}
	items := g[key]
	items.Set(item, true)
	g[key] = items
}

// GrantsNamespace returns the namespace whose grants a ConfigMap records, if it is such a record.
func GrantsNamespace(record *corev1.ConfigMap) (string, bool) {
	namespace, ok := strings.CutPrefix(record.Name, wire.IngressGrantsName(""))
	return namespace, ok && record.Labels[wire.LabelIngress] == wire.IngressGrants
}

func readGrants(records []*corev1.ConfigMap) map[string]Grants {
	all := map[string]Grants{}
	for namespace, record := range byGrantsNamespace(records) {
		all[namespace] = parseGrants(record)
	}
	return all
}

func parseGrants(record *corev1.ConfigMap) Grants {
	grants := Grants{}
	for key, text := range record.Data {
		items := make(map[string]bool, strings.Count(text, "\n")+1)
		for item := range strings.FieldsSeq(text) {
			items[item] = true
		}
		grants[key] = cowmap.Of(items)
	}
	return grants
}

func readChallenges(records []*corev1.ConfigMap) (all []routetable.Challenge) {
	var challenges []*corev1.ConfigMap
	for _, record := range records {
		if record.Labels[wire.LabelIngress] == wire.IngressChallenges {
			challenges = append(challenges, record)
		}
	}
	for _, record := range oldestFirst(challenges) {
		for _, token := range slices.Sorted(maps.Keys(record.Data)) {
			if host, response, ok := strings.Cut(record.Data[token], " "); ok {
				all = append(all, routetable.Challenge{Host: host, Token: token, Response: response})
			}
		}
	}
	return all
}

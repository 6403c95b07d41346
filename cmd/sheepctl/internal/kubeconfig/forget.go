package kubeconfig

import (
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strings"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// contextPrefix begins the names of a cluster's entries in a kubeconfig.
func contextPrefix(clusterID string) string { return fmt.Sprintf("shepherd-%.8s-", clusterID) }

// ForgetServers removes former servers from the kubeconfig files that have them: the one at
// endpoint, and those that Add has added and that are no members any more.
func ForgetServers(paths []string, clusterID string, members []wire.Member, endpoint string, say func(string, ...any)) error {
	for _, path := range paths {
		config, err := load(path)
		if err != nil {
			return err
		}
		current := config.CurrentContext
		gone := forgetServers(config, clusterID, members, endpoint)
		if len(gone) == 0 {
			continue
		}
		if err := write(config, path); err != nil {
			return fmt.Errorf("update the kubeconfig %s: %w", path, err)
		}
		reportForgotten(say, path, gone, current, config.CurrentContext)
	}
	return nil
}

func reportForgotten(say func(string, ...any), path string, gone []string, contextBefore, contextNow string) {
	if len(gone) > 0 {
		say("removed %s from the kubeconfig %s", strings.Join(gone, ", "), path)
	}
	if contextNow != contextBefore {
		say("its current context is now %s", contextNow)
	}
}

// forgetServers returns the addresses that it has removed. Contexts that the user has made move
// to a server that stays, and so does the current context, with its namespace.
func forgetServers(config *clientcmdapi.Config, clusterID string, members []wire.Member, endpoints ...string) (addresses []string) {
	var gone, staying []string
	for _, name := range slices.Sorted(maps.Keys(config.Clusters)) {
		switch c := config.Clusters[name]; {
		case clusterOf(c) != clusterID:
		case isFormer(name, c, contextPrefix(clusterID), members, endpoints):
			gone = append(gone, name)
		default:
			staying = append(staying, name)
		}
	}
	best := members[max(0, slices.IndexFunc(members, func(m wire.Member) bool { return m.Healthy }))]
	for _, name := range gone {
		addresses = append(addresses, strings.TrimPrefix(config.Clusters[name].Server, "https://"))
		if len(staying) == 0 { // the file knows no other server
			config.Clusters[name].Server, staying = "https://"+best.Address, []string{name}
			continue
		}
		heir := staying[max(0, slices.IndexFunc(staying, func(s string) bool { return s == best.Name || s == contextPrefix(clusterID)+best.Name }))]
		moveContexts(config, name, heir)
		delete(config.Clusters, name)
	}
	return addresses
}

func isFormer(entry string, c *clientcmdapi.Cluster, prefix string, members []wire.Member, endpoints []string) bool {
	address := strings.TrimPrefix(c.Server, "https://")
	name, ours := strings.CutPrefix(entry, prefix)
	if _, _, err := net.SplitHostPort(name); ours && err != nil && // the entry of a virtual IP is named after it
		!slices.ContainsFunc(members, func(m wire.Member) bool { return m.Name == name }) {
		return true
	}
	return slices.Contains(endpoints, address) && !slices.ContainsFunc(members, func(m wire.Member) bool { return m.Address == address })
}

func moveContexts(config *clientcmdapi.Config, from, to string) {
	for name, c := range config.Contexts {
		if c.Cluster != from {
			continue
		}
		c.Cluster = to
		if twin := config.Contexts[to]; name == from && twin != nil && twin.Cluster == to && twin.AuthInfo == c.AuthInfo {
			delete(config.Contexts, name)
			if config.CurrentContext == name {
				config.CurrentContext, twin.Namespace = to, c.Namespace
			}
		}
	}
}

// clusterOf returns the ID of the cluster that an entry trusts, or "".
func clusterOf(c *clientcmdapi.Cluster) string {
	text := c.CertificateAuthorityData
	if len(text) == 0 {
		text, _ = os.ReadFile(c.CertificateAuthority) // an entry that cannot be read is left alone
	}
	ca, err := pki.ParseCA(text, nil)
	if err != nil {
		return ""
	}
	return ca.ClusterID()
}

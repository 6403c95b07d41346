package kubeconfig

import (
	"fmt"
	"maps"
	"os"
	"slices"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	certutil "k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// personalContext returns a context with which a file reaches a cluster under a person's own name, as with an access
// grant. It returns "" if there is none, or if the file has the shared administrator certificate already.
func personalContext(config *clientcmdapi.Config, clusterID string) (found string) {
	for _, name := range slices.Sorted(maps.Keys(config.Contexts)) {
		c := config.Contexts[name]
		cluster, user := config.Clusters[c.Cluster], config.AuthInfos[c.AuthInfo]
		if cluster == nil || user == nil || clusterOf(cluster) != clusterID {
			continue
		}
		if c.AuthInfo == contextPrefix(clusterID)+"admin" || isAdministrator(user) {
			return ""
		}
		if found == "" || name == config.CurrentContext {
			found = name
		}
	}
	return found
}

func isAdministrator(user *clientcmdapi.AuthInfo) bool {
	text := user.ClientCertificateData
	if len(text) == 0 {
		text, _ = os.ReadFile(user.ClientCertificate) // a user with a token has none
	}
	chain, err := certutil.ParseCertsPEM(text)
	return err == nil && chain[0].Subject.CommonName == pki.AdminUser
}

// addForPerson is Add without the shared credentials. The servers that the file lacks get the user of the context own.
func addForPerson(path string, config *clientcmdapi.Config, c Cluster, own string, say func(string, ...any)) (current, switchTo string, _ error) {
	prefix, person := contextPrefix(c.ID), *config.Contexts[own]
	for _, server := range slices.Sorted(maps.Keys(c.Admin.Clusters)) {
		name, given := server, c.Admin.Clusters[server]
		if entry := config.Clusters[name]; entry == nil || clusterOf(entry) != c.ID { // a grant's entries have no prefix
			name = prefix + server
		}
		if config.Clusters[name] == nil {
			config.Clusters[name] = &clientcmdapi.Cluster{Server: given.Server, TLSServerName: given.TLSServerName}
			config.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: person.AuthInfo, Namespace: person.Namespace}
		}
		entry := config.Clusters[name]
		if given.TLSServerName != "" { // it responded
			entry.Server, entry.TLSServerName = given.Server, given.TLSServerName
		}
		entry.CertificateAuthority, entry.CertificateAuthorityData = "", given.CertificateAuthorityData
		if login, known := c.Logins[server]; known {
			description.SetLogin(entry, login.User, login.Host, login.Port)
		}
	}
	before := config.CurrentContext
	former := append(formerVIPs(config, prefix, c.FormerVIP), formerVIPs(config, "", c.FormerVIP)...)
	gone := forgetServers(config, c.ID, c.Members, append(former, c.FormerEndpoints...)...)
	if err := write(config, path); err != nil {
		return "", "", fmt.Errorf("the cluster is up, but its kubeconfig was not saved: %w; run the command again with another --kubeconfig", err)
	}
	say("saved the kubeconfig in %s, with its own user %s; for the shared administrator certificate, name a new file with --kubeconfig",
		path, person.AuthInfo)
	reportForgotten(say, path, gone, before, config.CurrentContext)
	if own = personalContext(config, c.ID); own != config.CurrentContext {
		switchTo = own
	}
	return config.CurrentContext, switchTo, nil
}

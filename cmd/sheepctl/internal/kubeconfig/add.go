package kubeconfig

import (
	"fmt"
	"net/netip"
	"strings"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// Cluster is what Add puts into a file.
type Cluster struct {
	ID string
	// Admin has the administrator's credentials, and an entry for each address. A TLSServerName marks an address
	// that has responded, which then replaces the one in the file.
	Admin *clientcmdapi.Config
	// HasVIP says that the current context of Admin leads to the VIP.
	HasVIP bool
	// Members must not be empty.
	Members []wire.Member
	// Logins are by the server's name.
	Logins map[string]Login
	// FormerVIP and FormerEndpoints are addresses whose entries are removed.
	FormerVIP       netip.Addr
	FormerEndpoints []string
	// ReplacesUser gives the file the credentials of Admin even if it has a person's, which a restored cluster may not know.
	ReplacesUser bool
}

// Login is how this computer has reached a server's machine over SSH. User and Port may be empty.
type Login struct{ User, Host, Port string }

// Add saves the entries of a running cluster, and removes those of servers that have left. It returns the file's
// current context. If that does not lead to the cluster, switchTo is one that does.
func Add(path string, c Cluster, say func(string, ...any)) (current, switchTo string, err error) {
	config, err := load(path)
	if err != nil {
		return "", "", err
	}
	prefix := contextPrefix(c.ID)
	if own := personalContext(config, c.ID); own != "" && !c.ReplacesUser {
		return addForPerson(path, config, c, own, say)
	}
	merge(config, c.Admin, prefix)
	for name, login := range c.Logins {
		if entry := config.Clusters[prefix+name]; entry != nil {
			description.SetLogin(entry, login.User, login.Host, login.Port)
		}
	}
	before := config.CurrentContext
	if c.HasVIP {
		preferVIP(config, prefix, prefix+c.Admin.CurrentContext)
	}
	gone := forgetServers(config, c.ID, c.Members, append(formerVIPs(config, prefix, c.FormerVIP), c.FormerEndpoints...)...)
	if err := write(config, path); err != nil {
		return "", "", fmt.Errorf("the cluster is up, but its kubeconfig was not saved: %w; run the command again with another --kubeconfig", err)
	}
	say("saved the kubeconfig in %s", path)
	reportForgotten(say, path, gone, before, config.CurrentContext)
	if now := config.Contexts[config.CurrentContext]; now == nil || !strings.HasPrefix(now.Cluster, prefix) {
		switchTo = prefix + c.Admin.CurrentContext
	}
	return config.CurrentContext, switchTo, nil
}

// merge touches only entries with the prefix. It copies only addresses and
// certificates: other fields of a kubeconfig can run programs.
func merge(into, admin *clientcmdapi.Config, prefix string) {
	for _, user := range admin.AuthInfos {
		into.AuthInfos[prefix+"admin"] = &clientcmdapi.AuthInfo{ClientCertificateData: user.ClientCertificateData, ClientKeyData: user.ClientKeyData}
	}
	for name, c := range admin.Clusters {
		if name = prefix + name; into.Clusters[name] == nil { // else the user may have chosen an address
			into.Clusters[name] = &clientcmdapi.Cluster{Server: c.Server, TLSServerName: c.TLSServerName}
		}
		if c.TLSServerName != "" { // it responded
			into.Clusters[name].Server, into.Clusters[name].TLSServerName = c.Server, c.TLSServerName
		}
		into.Clusters[name].CertificateAuthorityData = c.CertificateAuthorityData
		if into.Contexts[name] == nil {
			into.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: prefix + "admin"}
		}
	}
	if into.CurrentContext == "" {
		into.CurrentContext = prefix + admin.CurrentContext
	}
}

// preferVIP leads the current context to the VIP, with its namespace, if it leads to another entry of the cluster.
func preferVIP(config *clientcmdapi.Config, prefix, vip string) {
	current, twin := config.Contexts[config.CurrentContext], config.Contexts[vip]
	switch {
	case current == nil || !strings.HasPrefix(current.Cluster, prefix):
	case config.CurrentContext == current.Cluster && current.AuthInfo == twin.AuthInfo:
		config.CurrentContext, twin.Namespace = vip, current.Namespace
	default: // the user has made or changed it
		current.Cluster = vip
	}
}

// formerVIPs returns the addresses in a kubeconfig of a VIP that was replaced or removed.
func formerVIPs(config *clientcmdapi.Config, prefix string, former netip.Addr) (addresses []string) {
	for name := range config.Clusters {
		address, ours := strings.CutPrefix(name, prefix)
		if ip := EntryAddress(address); ours && ip.IsValid() && ip == former {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// EntryAddress returns the IP after which a kubeconfig's entry is named. That of a server has none.
func EntryAddress(name string) netip.Addr {
	address, _ := netip.ParseAddrPort(name)
	return address.Addr()
}

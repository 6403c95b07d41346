// Package access checks the ways on which clients reach a cluster: the VIP, the user's kubeconfig and the sites.
package access

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/url"
	"time"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// SaveKubeconfig adds the servers, and removes those that have left and those at the former endpoints.
func SaveKubeconfig(ctx context.Context, r *session.Connection, path string, former ...string) error {
	admin, members, err := fetchKubeconfig(ctx, r)
	if err != nil {
		return err
	}
	for name, cluster := range admin.Clusters {
		ip := kubeconfig.EntryAddress(name)
		unowned := r.Restoring && ip.IsValid() && ip == VIPOf(r.First().Settings) // the restore checks it later
		if err := chooseAddress(ctx, r, name, cluster); err != nil && !unowned {
			r.Say("warning: %s is not reachable from here: %v; open that port, or use sheepctl on a server", cluster.Server, err)
		}
	}
	hasVIP := keepUsableVIP(r, admin)
	logins := map[string]kubeconfig.Login{}
	for _, s := range r.Hosts.Members(layout.Server) {
		logins[s.Name()] = kubeconfig.Login{User: s.Host.User, Host: s.Host.Destination, Port: s.Host.Port}
	}
	current, switchTo, err := kubeconfig.Add(path, kubeconfig.Cluster{
		ID: r.First().Joined.ClusterID, Admin: admin, HasVIP: hasVIP, Members: members, Logins: logins,
		FormerVIP: r.FormerVIP, FormerEndpoints: former, ReplacesUser: r.Restoring,
	}, r.Say)
	if switchTo != "" {
		r.Say("its current context is still %s. To switch: %s", current, remote.Quote("sheepctl", "--kubeconfig", path, "config", "use-context", switchTo))
	}
	return err
}

// fetchKubeconfig adds the newest members, which the server's file may not have yet.
func fetchKubeconfig(ctx context.Context, r *session.Connection) (*clientcmdapi.Config, []wire.Member, error) {
	first := r.First()
	admin, current, err := first.Host.AdminKubeconfig(ctx)
	if err != nil {
		return nil, nil, err
	}
	admin.Clusters = map[string]*clientcmdapi.Cluster{current.Cluster: admin.Clusters[current.Cluster]}
	admin.Clusters[current.Cluster].TLSServerName = "" // chooseAddress marks with it the entries that respond
	status, err := first.Status(ctx)
	ca := admin.Clusters[current.Cluster].CertificateAuthorityData
	for _, m := range status.Members {
		admin.Clusters[m.Name] = &clientcmdapi.Cluster{Server: "https://" + m.Address, CertificateAuthorityData: ca}
		admin.Contexts[m.Name] = &clientcmdapi.Context{Cluster: m.Name, AuthInfo: current.AuthInfo}
	}
	return admin, status.Members, err
}

// chooseAddress tries a server's own address, then the one that ssh uses: in a cloud, the first
// is private. It sets TLSServerName if one responds with a certificate of the cluster.
func chooseAddress(ctx context.Context, r *session.Connection, name string, cluster *clientcmdapi.Cluster) error {
	own, err := url.Parse(cluster.Server)
	if err != nil {
		return err
	}
	addresses := []string{own.Host}
	for _, s := range r.Services(func(s *machine.Service) bool { return s.Role == layout.Server && s.Joined.Name == name }) {
		if host := s.Host.SSHHostname(ctx); host != own.Hostname() {
			addresses = append(addresses, net.JoinHostPort(host, own.Port()))
		}
	}
	config := machine.Trusting(cluster.CertificateAuthorityData)
	for _, address := range addresses {
		if err = shakeHands(ctx, r, address, config); err == nil {
			cluster.Server, cluster.TLSServerName = "https://"+address, config.ServerName
			return nil
		}
	}
	return err
}

// RespondsHere reports whether this machine reaches a server of a CA's cluster at an address, even one with a later CA.
func RespondsHere(ctx context.Context, r *session.Connection, address string, ca *pki.CA) bool {
	return shakeHands(ctx, r, address, ca.RecognizingConfig()) == nil
}

func shakeHands(ctx context.Context, r *session.Connection, address string, config *tls.Config) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	plain, err := r.Link.DialFromHere(ctx, address)
	if err != nil {
		return err
	}
	conn := tls.Client(plain, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		return errors.Join(err, plain.Close())
	}
	return conn.Close()
}

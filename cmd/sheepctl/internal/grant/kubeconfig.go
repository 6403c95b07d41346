package grant

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"sync"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/api/wire/access"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/vip"
)

// serverTimeout limits a request to one server.
const serverTimeout = 20 * time.Second

// kubeconfig returns a file with a new token and a context for each server, like admin.kubeconfig.
// Plain kubectl uses only the current context, so that is the VIP, or else a server which has accepted the token.
func (m *Manager) kubeconfig(ctx context.Context, r Request, grant *rbacv1.ClusterRoleBinding, servers []survey.Server) ([]byte, error) {
	own := rest.CopyConfig(m.Cluster.Config)
	if err := rest.LoadTLSFiles(own); err != nil {
		return nil, err
	}
	if own.Insecure {
		return nil, errors.New("your kubeconfig does not verify the servers, so the new one could not either: remove insecure-skip-tls-verify")
	}
	user := r.Name
	if ca, err := pki.ParseCA(own.CAData, nil); err == nil { // else it is that of a proxy
		user += "@" + ca.ClusterID()
	}
	token, err := m.issue(ctx, r.Name, grant, servers)
	if err != nil {
		return nil, err
	}
	config := clientcmdapi.NewConfig()
	config.AuthInfos[user] = &clientcmdapi.AuthInfo{Token: token}
	add := func(name, server string) {
		config.Clusters[name] = &clientcmdapi.Cluster{Server: server, CertificateAuthorityData: own.CAData, TLSServerName: own.ServerName}
		config.Contexts[name] = &clientcmdapi.Context{Cluster: name, AuthInfo: user, Namespace: r.Namespace}
	}
	for _, s := range servers {
		add(s.Name, s.URL)
	}
	if config.CurrentContext, err = m.try(ctx, token, servers); err != nil {
		return nil, err
	}
	address, err := vip.Read(ctx, m.Client.CoreV1())
	if err == nil && address.IsValid() {
		add(address.String(), "https://"+address.String())
		if err = m.signIn(ctx, "https://"+address.String(), token); err == nil {
			config.CurrentContext = address.String()
		}
	}
	if err != nil {
		m.warn("the kubeconfig's current context is server %s, because the VIP could not be used: %v", config.CurrentContext, err)
	}
	if u, err := url.Parse(config.Clusters[config.CurrentContext].Server); err == nil && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()) {
		m.warn("the server's address is %s, so the kubeconfig works only on this machine or through a tunnel", u.Host)
	}
	return clientcmd.Write(*config)
}

// issue asks one server after the other, because older ones cannot issue the token.
func (m *Manager) issue(ctx context.Context, name string, grant *rbacv1.ClusterRoleBinding, servers []survey.Server) (string, error) {
	expires, err := access.Expiry(grant)
	if err != nil {
		return "", err
	}
	errs := []error{errors.New("no server has issued a token")}
	for _, s := range servers {
		if s.Error != "" {
			continue
		}
		config := m.Cluster.ConfigFor(s.URL)
		client, err := kubernetes.NewForConfig(config)
		if err != nil {
			return "", err
		}
		result := client.RESTClient().Post().AbsPath(access.PathTokens, name).Param("uid", string(grant.UID)).Timeout(serverTimeout).Do(ctx)
		body, _ := result.Raw() // Error has the server's message
		var issued access.Token
		if err = result.Error(); err == nil {
			err = json.Unmarshal(body, &issued)
		}
		if err == nil && !issued.Expires.Equal(expires) {
			err = errors.New("its token has another expiry than the grant: repeat the command")
		}
		if err == nil {
			return issued.Token, nil
		}
		errs = append(errs, fmt.Errorf("server %s: %w", s.Name, err))
	}
	return "", errors.Join(errs...)
}

// try shows the token to all servers, warns of those that do not accept it, and returns one that does.
func (m *Manager) try(ctx context.Context, token string, servers []survey.Server) (string, error) {
	errs := make([]error, len(servers))
	var wg sync.WaitGroup
	for i, s := range servers {
		if s.Error != "" {
			errs[i] = fmt.Errorf("server %s does not respond at %s; it is in the kubeconfig, but was not tried", s.Name, s.URL)
			continue
		}
		wg.Go(func() {
			if err := m.signIn(ctx, s.URL, token); err != nil {
				errs[i] = fmt.Errorf("server %s did not accept the kubeconfig: %w", s.Name, err)
			}
		})
	}
	wg.Wait()
	good := slices.Index(errs, nil)
	if good < 0 {
		return "", cmp.Or(errors.Join(errs...), errors.New("the cluster reports no servers"))
	}
	for _, err := range errs {
		if err != nil {
			m.warn("%v", err)
		}
	}
	return servers[good].Name, nil
}

func (m *Manager) signIn(ctx context.Context, server, token string) error {
	config := rest.AnonymousClientConfig(m.Cluster.ConfigFor(server))
	config.BearerToken, config.Timeout = token, serverTimeout
	client, err := kubernetes.NewForConfig(config)
	if err == nil {
		_, err = client.AuthenticationV1().SelfSubjectReviews().Create(ctx, &authenticationv1.SelfSubjectReview{}, metav1.CreateOptions{})
	}
	return err
}

package machine

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
)

// API requests travel in an SSH session to a server's machine, with that server's own credentials. So only SSH
// must be reachable, and any release can be served.

// login is what requests need of an inspection. The lease sends its own while the next inspection runs.
type login struct {
	kubeconfig, server string
	clockOffset        time.Duration // of the machine, because the laptop's clock may be wrong
}

func (l *login) now() time.Time { return time.Now().Add(l.clockOffset) }

func (h *Host) newTransport() *http.Transport {
	health := &http.HTTP2Config{SendPingTimeout: 5 * time.Second}
	return &http.Transport{DialTLSContext: h.dialAPI, ForceAttemptHTTP2: true, HTTP2: health, MaxConnsPerHost: 1}
}

func (h *Host) CloseIdleConnections() { (&http.Client{Transport: h.Transport}).CloseIdleConnections() }

// Now is the machine's time, by its last inspection.
func (h *Host) Now() time.Time { return h.login.Load().now() }

// AdminKubeconfig reads the server's file. It returns the entry of the current context too.
func (h *Host) AdminKubeconfig(ctx context.Context) (*clientcmdapi.Config, *clientcmdapi.Context, error) {
	path := h.login.Load().kubeconfig
	text, err := h.ReadExisting(ctx, path)
	if err != nil {
		return nil, nil, err
	}
	admin, err := clientcmd.Load([]byte(text))
	if err == nil {
		current := admin.Contexts[admin.CurrentContext]
		if current != nil && admin.Clusters[current.Cluster] != nil && admin.AuthInfos[current.AuthInfo] != nil {
			return admin, current, nil
		}
	}
	return nil, nil, errors.Join(fmt.Errorf("%s: %s is damaged", h.Label, path), err)
}

// ClusterCA returns the CA file in the server's kubeconfig.
func (h *Host) ClusterCA(ctx context.Context) ([]byte, error) {
	admin, current, err := h.AdminKubeconfig(ctx)
	if err != nil {
		return nil, err
	}
	return admin.Clusters[current.Cluster].CertificateAuthorityData, nil
}

// Trusting accepts the servers of one CA, which all have the name localhost.
func Trusting(ca []byte) *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost"}
	config.RootCAs.AppendCertsFromPEM(ca)
	return config
}

// dialAPI reads the kubeconfig each time, because a restart may have changed addresses and credentials.
func (h *Host) dialAPI(ctx context.Context, _, address string) (net.Conn, error) {
	admin, current, err := h.AdminKubeconfig(ctx)
	if err != nil {
		return nil, err
	}
	user, login := admin.AuthInfos[current.AuthInfo], h.login.Load()
	pair, err := tls.X509KeyPair(user.ClientCertificateData, user.ClientKeyData)
	if err != nil {
		return nil, fmt.Errorf("%s: %s: %w", h.Label, login.kubeconfig, err)
	}
	config := Trusting(admin.Clusters[current.Cluster].CertificateAuthorityData)
	config.Certificates = []tls.Certificate{pair}
	config.NextProtos = []string{"h2", "http/1.1"}
	if address != AnyServer {
		return h.DialTLS(ctx, address, config)
	}
	own := cmp.Or(admin.Clusters[login.server], admin.Clusters[current.Cluster])
	conn, err := h.DialTLS(ctx, strings.TrimPrefix(own.Server, "https://"), config)
	if err == nil || h.Link.options.OnlyOwnServer { // any other address may lead to the original cluster
		return conn, err
	}
	for name, other := range admin.Clusters {
		if isVIP := kubeconfig.EntryAddress(name).IsValid(); other != own && !isVIP {
			if conn, err := h.DialTLS(ctx, strings.TrimPrefix(other.Server, "https://"), config); err == nil {
				return conn, nil
			}
		}
	}
	return nil, err
}

func (h *Host) DialTLS(ctx context.Context, address string, config *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	plain, err := h.Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	config.Time = h.login.Load().now
	conn := tls.Client(plain, config)
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w at %s: %w", h.Label, ErrNoServer, address, err), plain.Close())
	}
	return conn, nil
}

// Package apiclient connects sheepctl's commands to the cluster that the kubeconfig names.
//
//	client.go    finds the cluster's servers, and gives each configuration its failover
//	request.go   sends requests on Shepherd's own paths
//	response.go  turns a failed response into an error
//	oldca.go     explains why a CA file from before `cluster rotate-ca` fails
package apiclient

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"sort"
	"strings"
	"sync"

	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/rest"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/failover"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

// anyServerName is a name that every server's certificate carries. A client
// that may talk to any of them checks this one: only the cluster's own CA can
// have issued it.
const anyServerName = "localhost"

// noServer is what client-go asks when no kubeconfig names a server.
const noServer = "http://localhost:8080"

// Client makes the client configurations of one run.
type Client struct {
	// Flags are kubectl's global flags.
	Flags *genericclioptions.ConfigFlags
	// Absent is why there is no kubeconfig; nil if there may be one.
	Absent error

	once  sync.Once
	pool  *failover.Pool // nil if there is no other server to use
	guard failover.Guard // used then
}

// New returns the client for the flags, and adds failover to every configuration that they make.
func New(flags *genericclioptions.ConfigFlags, absent error) *Client {
	c := &Client{Flags: flags, Absent: absent}
	flags.WithWrapConfigFn(c.configure)
	return c
}

// configure gives a configuration its failover. One with a single address gets only the guard
// against reads that crash servers: that address may be a VIP or a load balancer.
//
// It also turns off client-go's rate limit of 5 requests a second, which would set the pace of every
// command that sends a request for each object, such as delete and drain. The servers limit each client themselves.
func (c *Client) configure(config *rest.Config) *rest.Config {
	config.QPS = -1
	config.Wrap(explainOldCA)
	if config = c.tryEveryServer(config); c.pool == nil {
		config.Wrap(c.guard.Wrap)
	}
	return config
}

// tryEveryServer lets a configuration reach any server of its cluster that the
// kubeconfig names, unless the user asked for one with --server.
func (c *Client) tryEveryServer(config *rest.Config) *rest.Config {
	servers := c.alternatives(config)
	if servers == nil {
		return config
	}
	c.once.Do(func() {
		var addresses []string
		for _, s := range servers {
			addresses = append(addresses, s.address)
		}
		cmdutil.CheckErr(shortenHealthChecks())
		c.pool = failover.New(config, addresses)
	})
	config.Wrap(c.pool.Wrap)
	return config
}

// shortenHealthChecks makes client-go close a silent HTTP/2 connection after 10 s instead
// of 45 s, so that watches move on. It takes these settings from the environment only.
func shortenHealthChecks() (err error) {
	for name, seconds := range map[string]string{"HTTP2_READ_IDLE_TIMEOUT_SECONDS": "2", "HTTP2_PING_TIMEOUT_SECONDS": "8"} {
		if os.Getenv(name) == "" {
			err = errors.Join(err, os.Setenv(name, seconds))
		}
	}
	return err
}

// Pinned reports whether the user has named one server with --server.
func (c *Client) Pinned() bool { return c.Flags.APIServer != nil && *c.Flags.APIServer != "" }

// Configured reports whether a kubeconfig or --server names a cluster. c may be nil.
func (c *Client) Configured() bool {
	if c == nil {
		return false
	}
	raw, err := c.Flags.ToRawKubeConfigLoader().RawConfig()
	return c.Pinned() || err != nil || len(raw.Clusters) > 0 // the first request reports an error
}

// alternatives returns the servers that config may use, its own first, and makes it accept
// their certificates. It returns nil if there is no choice.
func (c *Client) alternatives(config *rest.Config) []server {
	if c.Pinned() {
		return nil
	}
	if c.Absent != nil && config.Host == noServer {
		cmdutil.CheckErr(c.Absent) // ends the program: nobody would answer there
	}
	servers, err := c.servers()
	i := slices.IndexFunc(servers, func(s server) bool { return s.url == config.Host })
	if err != nil || i < 0 || len(servers) < 2 || !strings.HasPrefix(config.Host, "https://") {
		return nil // an error means that config is not from a context, as in a pod
	}
	if config.ServerName == "" && !config.Insecure {
		config.ServerName = anyServerName
	}
	return slices.Concat(servers[i:], servers[:i])
}

// Cluster is for commands that talk to each server separately.
func (c *Client) Cluster() (survey.Cluster, error) {
	config, err := c.Flags.ToRawKubeConfigLoader().ClientConfig()
	if err != nil {
		return survey.Cluster{}, err
	}
	first, _, err := rest.DefaultServerUrlFor(config)
	if err != nil {
		return survey.Cluster{}, err
	}
	config.Wrap(explainOldCA)
	cluster := survey.Cluster{Config: config, URLs: []string{first.String()}, Pinned: c.Pinned()}
	for _, s := range c.alternatives(config) {
		cluster.URLs = append(cluster.URLs, s.url)
	}
	return cluster, nil
}

// server is one server of the cluster, as the kubeconfig names it.
type server struct {
	context string
	url     string
	address string // host:port
}

// servers lists the servers of the current context's cluster: those that the
// kubeconfig trusts by the same CA. The current one is first.
func (c *Client) servers() ([]server, error) {
	raw, err := c.Flags.ToRawKubeConfigLoader().RawConfig()
	if err != nil {
		return nil, err
	}
	name := raw.CurrentContext
	if c.Flags.Context != nil && *c.Flags.Context != "" {
		name = *c.Flags.Context
	}
	current, err := contextServer(&raw, name)
	if err != nil {
		return nil, err
	}
	ca := authority(raw.Clusters[raw.Contexts[name].Cluster])
	servers := []server{current}
	names := make([]string, 0, len(raw.Contexts))
	for n := range raw.Contexts {
		names = append(names, n)
	}
	sort.Strings(names)
	for _, n := range names {
		s, err := contextServer(&raw, n)
		if err != nil || n == name {
			continue
		}
		same := ca != "" && authority(raw.Clusters[raw.Contexts[n].Cluster]) == ca
		if same && !slices.ContainsFunc(servers, func(o server) bool { return o.address == s.address }) {
			servers = append(servers, s)
		}
	}
	return servers, nil
}

func contextServer(raw *clientcmdapi.Config, name string) (server, error) {
	ctx := raw.Contexts[name]
	if ctx == nil {
		return server{}, fmt.Errorf("the kubeconfig has no context %q; see `sheepctl config get-contexts`", name)
	}
	cluster := raw.Clusters[ctx.Cluster]
	if cluster == nil {
		return server{}, fmt.Errorf("context %q names the cluster %q, which the kubeconfig does not have", name, ctx.Cluster)
	}
	u, err := url.Parse(cluster.Server)
	if err != nil {
		return server{}, fmt.Errorf("cluster %q: %w", ctx.Cluster, err)
	}
	return server{context: name, url: cluster.Server, address: hostPort(u)}, nil
}

func hostPort(u *url.URL) string {
	if u.Port() != "" {
		return u.Host
	}
	return net.JoinHostPort(u.Hostname(), "443")
}

// authority is the CA that a kubeconfig trusts for a cluster, or "" if it names none.
func authority(cluster *clientcmdapi.Cluster) string {
	if data, err := os.ReadFile(cluster.CertificateAuthority); err == nil { // client-go reports a bad file
		return string(data)
	}
	return string(cluster.CertificateAuthorityData)
}

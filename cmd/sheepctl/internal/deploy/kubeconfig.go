package deploy

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/api/atomicfile"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// loadKubeconfig refuses what must not be replaced by a kubeconfig.
func loadKubeconfig(path string) (*clientcmdapi.Config, error) {
	err := checkKubeconfig(path)
	if errors.Is(err, fs.ErrNotExist) {
		return clientcmdapi.NewConfig(), nil
	}
	var config *clientcmdapi.Config
	if err == nil {
		config, err = clientcmd.LoadFromFile(path)
	}
	if err != nil {
		return nil, fmt.Errorf("kubeconfig %s: %w; repair it, or name another file with --kubeconfig", path, err)
	}
	return config, nil
}

// checkKubeconfig is needed because client-go reads /dev/null, and any YAML mapping, as an empty
// kubeconfig. Of several that were concatenated, it reads only one.
func checkKubeconfig(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if !info.Mode().IsRegular() {
		return errors.New("it is not a regular file")
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	for documents, first := yaml.NewDecoder(bytes.NewReader(text)), true; ; first = false {
		var fields map[string]any
		if err := documents.Decode(&fields); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		for key := range fields {
			if !first {
				return errors.New("it has several YAML documents, and only the first would be kept")
			}
			if !slices.Contains([]string{"apiVersion", "kind", "preferences", "clusters", "users", "contexts", "current-context", "extensions"}, key) {
				return fmt.Errorf("%q is not a key of a kubeconfig, and would be lost", key)
			}
		}
	}
}

// saveKubeconfig adds the servers, and removes those that have left and those at the former endpoints.
func (r *run) saveKubeconfig(ctx context.Context, path string, former ...string) error {
	admin, members, err := r.fetchKubeconfig(ctx)
	if err != nil {
		return err
	}
	for name, cluster := range admin.Clusters {
		unowned := r.restoring && entryAddress(name).IsValid() && entryAddress(name) == vipOf(r.first().settings) // the restore checks it later
		if err := r.chooseAddress(ctx, name, cluster); err != nil && !unowned {
			r.say("warning: %s is not reachable from here: %v; open that port, or use sheepctl on a server", cluster.Server, err)
		}
	}
	config, err := loadKubeconfig(path)
	if err != nil {
		return err
	}
	prefix := contextPrefix(r.first().joined.ClusterID)
	hasVIP := r.keepUsableVIP(admin)
	mergeKubeconfig(config, admin, prefix)
	for _, s := range r.hosts.members(layout.Server) {
		if entry := config.Clusters[prefix+s.name()]; entry != nil {
			description.SetLogin(entry, s.host.user, s.host.host, s.host.port)
		}
	}
	current := config.CurrentContext
	if hasVIP {
		preferVIP(config, prefix, prefix+admin.CurrentContext)
	}
	gone := forgetServers(config, r.first().joined.ClusterID, members, append(r.formerVIPs(config, prefix), former...)...)
	if err := writeKubeconfig(config, path); err != nil {
		return fmt.Errorf("the cluster is up, but its kubeconfig was not saved: %w; run the command again with another --kubeconfig", err)
	}
	r.say("saved the kubeconfig in %s", path)
	reportForgotten(r.say, path, gone, current, config.CurrentContext)
	if c := config.Contexts[config.CurrentContext]; c == nil || !strings.HasPrefix(c.Cluster, prefix) {
		r.say("its current context is still %s. To switch: %s", config.CurrentContext, Quote("sheepctl", "--kubeconfig", path, "config", "use-context", prefix+admin.CurrentContext))
	}
	return nil
}

// fetchKubeconfig adds the newest members, which the server's file may not have yet.
func (r *run) fetchKubeconfig(ctx context.Context) (*clientcmdapi.Config, []wire.Member, error) {
	first := r.first()
	admin, current, err := first.host.adminKubeconfig(ctx)
	if err != nil {
		return nil, nil, err
	}
	admin.Clusters = map[string]*clientcmdapi.Cluster{current.Cluster: admin.Clusters[current.Cluster]}
	status, err := first.status(ctx)
	ca := admin.Clusters[current.Cluster].CertificateAuthorityData
	for _, m := range status.Members {
		admin.Clusters[m.Name] = &clientcmdapi.Cluster{Server: "https://" + m.Address, CertificateAuthorityData: ca}
		admin.Contexts[m.Name] = &clientcmdapi.Context{Cluster: m.Name, AuthInfo: current.AuthInfo}
	}
	return admin, status.Members, err
}

// mergeKubeconfig touches only entries with the prefix. It copies only addresses and
// certificates: other fields of a kubeconfig can run programs.
func mergeKubeconfig(into, admin *clientcmdapi.Config, prefix string) {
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

// writeKubeconfig replaces the file atomically, with mode 0600.
func writeKubeconfig(config *clientcmdapi.Config, path string) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	text, err := clientcmd.Write(*config)
	if err := errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700)); err != nil {
		return err
	}
	f, err := atomicfile.Create(path, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err = errors.Join(err, keepOwner(f.File, path)); err == nil {
		err = f.Commit()
	}
	return errors.Join(err, f.Discard())
}

// chooseAddress tries a server's own address, then the one that ssh uses: in a cloud, the first
// is private. It sets TLSServerName if one responds with a certificate of the cluster.
func (r *run) chooseAddress(ctx context.Context, name string, cluster *clientcmdapi.Cluster) error {
	own, err := url.Parse(cluster.Server)
	if err != nil {
		return err
	}
	addresses := []string{own.Host}
	for _, s := range r.services(func(s *service) bool { return s.role == layout.Server && s.joined.Name == name }) {
		if host := s.host.sshHostname(ctx); host != own.Hostname() {
			addresses = append(addresses, net.JoinHostPort(host, own.Port()))
		}
	}
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 5 * time.Second}, Config: trusting(cluster.CertificateAuthorityData)}
	for _, address := range addresses {
		var conn net.Conn
		if conn, err = dialer.DialContext(ctx, "tcp", address); err == nil {
			cluster.Server, cluster.TLSServerName = "https://"+address, dialer.Config.ServerName
			return conn.Close()
		}
	}
	return err
}

// checkKubeconfigs finds early the files that could not be updated at the end.
func checkKubeconfigs(paths ...string) error {
	return each(paths, func(path string) error {
		_, err := loadKubeconfig(path)
		return err
	})
}

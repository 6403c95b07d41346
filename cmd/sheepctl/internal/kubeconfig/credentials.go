package kubeconfig

import (
	"cmp"
	"fmt"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

// SaveCredentials gives a user of a kubeconfig file another certificate and key, atomically.
func SaveCredentials(path, name string, cert, key []byte) error {
	config, err := load(path)
	if err != nil {
		return err
	}
	user := config.AuthInfos[name]
	if user == nil {
		return fmt.Errorf("kubeconfig %s no longer has the user %q", path, name)
	}
	user.ClientCertificate, user.ClientCertificateData = "", cert
	user.ClientKey, user.ClientKeyData = "", key
	return write(config, path)
}

// EntriesOf returns the names of the cluster entries that trust a cluster's CA, by their files.
func EntriesOf(config *clientcmdapi.Config, clusterID string) map[string][]string {
	entries := map[string][]string{}
	for name, cluster := range config.Clusters {
		if clusterOf(cluster) == clusterID {
			entries[cluster.LocationOfOrigin] = append(entries[cluster.LocationOfOrigin], name)
		}
	}
	return entries
}

// SaveCA gives cluster entries of a kubeconfig file another CA file, atomically. Those without a server name get this one, which may be "".
func SaveCA(path string, names []string, ca []byte, serverName string) error {
	config, err := load(path)
	if err != nil {
		return err
	}
	for _, name := range names {
		if cluster := config.Clusters[name]; cluster != nil { // else its server has left
			cluster.CertificateAuthority, cluster.CertificateAuthorityData = "", ca
			cluster.TLSServerName = cmp.Or(cluster.TLSServerName, serverName)
		}
	}
	return write(config, path)
}

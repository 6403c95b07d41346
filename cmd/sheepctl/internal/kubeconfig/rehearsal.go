package kubeconfig

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// CheckForRehearsal refuses a file that leads to any real cluster. A rehearsal's file has nothing else, so that no
// client reaches the rehearsal by mistake.
func CheckForRehearsal(path string) error {
	config, err := load(path)
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(config.Clusters)) {
		if !pki.IsRehearsal(clusterOf(config.Clusters[name])) {
			return fmt.Errorf("kubeconfig %s has the cluster %q, and a rehearsal needs a file of its own: name a new one with --kubeconfig", path, name)
		}
	}
	return nil
}

// ForgetRehearsals empties a file that has passed CheckForRehearsal, so that the next rehearsal is its only cluster.
func ForgetRehearsals(path string) error {
	if err := CheckForRehearsal(path); err != nil {
		return err
	}
	return write(clientcmdapi.NewConfig(), path)
}

// Addresses returns each HOST:PORT at which a file knows a cluster.
func Addresses(path, clusterID string) (addresses []string, err error) {
	config, err := load(path)
	if err != nil {
		return nil, err
	}
	for _, c := range config.Clusters {
		if clusterOf(c) == clusterID {
			addresses = append(addresses, strings.TrimSuffix(strings.TrimPrefix(c.Server, "https://"), "/"))
		}
	}
	slices.Sort(addresses)
	return slices.Compact(addresses), nil
}

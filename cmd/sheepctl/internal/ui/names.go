package ui

import (
	"cmp"
	"fmt"
	"os"
	"strings"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

// Names returns what to call the cluster and the user of a kubeconfig's context, which may be nil.
// A cluster stores no name, and Shepherd's kubeconfigs have one cluster entry for each server.
func Names(context *clientcmdapi.Context, cluster survey.Cluster) (name, user string) {
	if context == nil {
		context = &clientcmdapi.Context{}
	}
	id := clusterID(cluster)
	name = fmt.Sprintf("shepherd-%.8s", id) // as `sheepctl cluster up` begins its entries
	user, generated := strings.CutPrefix(context.AuthInfo, name+"-")
	user, ofServer := strings.CutSuffix(user, "@"+id)
	if id != "" && (generated || ofServer || len(cluster.URLs) > 1 || cluster.Pinned) {
		return name, user
	}
	return cmp.Or(context.Cluster, cluster.URLs[0]), context.AuthInfo
}

// clusterID returns "" if the kubeconfig's CA is not a cluster's own.
func clusterID(cluster survey.Cluster) string {
	data := cluster.Config.CAData
	if len(data) == 0 {
		data, _ = os.ReadFile(cluster.Config.CAFile) // the first request reports a missing file
	}
	ca, err := pki.ParseCA(data, nil)
	if err != nil {
		return ""
	}
	return ca.ClusterID()
}

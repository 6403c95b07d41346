package kubeconfig

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

func TestForgetServers(t *testing.T) {
	ours, err := pki.NewCA(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	other, err := pki.NewCA(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	prefix := contextPrefix(ours.ClusterID())
	members := []wire.Member{{Name: "a", Address: "a:1"}, {Name: "b", Address: "b:1", Healthy: true}}
	// An entry is NAME=ADDRESS, with + for the prefix. The first one is current.
	for entries, want := range map[string]string{
		"+c=c:1 +a=a:1 +b=b:1":    "+b in ns; +a=a:1 +b=b:1 mine=b:1",
		"+c=public:1 +b=b:1":      "+b in ns; +b=b:1 mine=b:1",
		"c=c:1 a=a:1 b=b:1":       "b in ns; a=a:1 b=b:1 mine=b:1",
		"c=c:1":                   "c in ns; c=b:1 mine=b:1",
		"+a=a:1 +c=c:1":           "+a in ns; +a=a:1 mine=a:1",
		"+vip:1=vip:1 +c=c:1":     "+vip:1 in ns; +vip:1=vip:1 mine=vip:1",
		"foreign=c:1 +a=public:1": "foreign in ns; +a=public:1 foreign=c:1 mine=c:1",
	} {
		config := clientcmdapi.NewConfig()
		for i, entry := range strings.Fields(strings.ReplaceAll(entries, "+", prefix)) {
			name, address, _ := strings.Cut(entry, "=")
			ca := map[bool]*pki.CA{true: other, false: ours}[name == "foreign"]
			config.Clusters[name] = &clientcmdapi.Cluster{Server: "https://" + address, CertificateAuthorityData: ca.CertPEM()}
			if config.Contexts[name] = (&clientcmdapi.Context{Cluster: name}); i == 0 {
				config.CurrentContext, config.Contexts[name].Namespace, config.Contexts["mine"] = name, "ns", &clientcmdapi.Context{Cluster: name}
			}
		}
		forgetServers(config, ours.ClusterID(), members, "c:1")
		var contexts []string
		for name, c := range config.Contexts {
			contexts = append(contexts, strings.Replace(name, prefix, "+", 1)+"="+strings.TrimPrefix(config.Clusters[c.Cluster].Server, "https://"))
		}
		slices.Sort(contexts)
		got := fmt.Sprintf("%s in %s; %s", strings.Replace(config.CurrentContext, prefix, "+", 1), config.Contexts[config.CurrentContext].Namespace, strings.Join(contexts, " "))
		if got != want || len(config.Clusters) != len(contexts)-1 {
			t.Errorf("%s: got %q with %d clusters, want %q", entries, got, len(config.Clusters), want)
		}
	}
}

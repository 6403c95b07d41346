package kubeconfig

import (
	"testing"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
)

func TestPreferVIP(t *testing.T) {
	const vip = "p-10.0.0.50:9876"
	for current, want := range map[string][3]string{ // context, cluster, namespace
		"p-a":   {vip, vip, "shop"},
		vip:     {vip, vip, ""},
		"mine":  {"mine", vip, "wiki"},
		"other": {"other", "other", ""},
	} {
		config := &clientcmdapi.Config{CurrentContext: current, Contexts: map[string]*clientcmdapi.Context{
			"p-a": {Cluster: "p-a", AuthInfo: "p-admin", Namespace: "shop"}, vip: {Cluster: vip, AuthInfo: "p-admin"},
			"mine": {Cluster: "p-a", AuthInfo: "me", Namespace: "wiki"}, "other": {Cluster: "other"},
		}}
		preferVIP(config, "p-", vip)
		c := config.Contexts[config.CurrentContext]
		if got := [3]string{config.CurrentContext, c.Cluster, c.Namespace}; got != want {
			t.Errorf("from %s: %q, want %q", current, got, want)
		}
	}
}

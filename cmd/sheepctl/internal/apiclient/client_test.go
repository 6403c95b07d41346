package apiclient

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericclioptions"
)

const testKubeconfig = `apiVersion: v1
kind: Config
current-context: s2
clusters:
- {name: s1, cluster: {server: "https://10.0.0.1:9876", certificate-authority-data: Y2E=}}
- {name: s2, cluster: {server: "https://10.0.0.2:9876", certificate-authority-data: Y2E=}}
- {name: s3, cluster: {server: "https://10.0.0.3:9876", certificate-authority-data: Y2E=}}
- {name: other, cluster: {server: "https://10.9.9.9", certificate-authority-data: b3RoZXI=}}
contexts:
- {name: s1, context: {cluster: s1, user: admin}}
- {name: s2, context: {cluster: s2, user: admin}}
- {name: s3, context: {cluster: s3, user: admin}}
- {name: other, context: {cluster: other, user: admin}}
users:
- {name: admin, user: {token: x}}
`

func testClient(t *testing.T, content string) *Client {
	t.Helper()
	path := filepath.Join(t.TempDir(), "kubeconfig")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	flags := genericclioptions.NewConfigFlags(true)
	flags.KubeConfig = &path
	c := &Client{Flags: flags}
	flags.WithWrapConfigFn(c.tryEveryServer)
	return c
}

// The servers are those of the current cluster, the current one first, and a
// configuration can reach all of them.
func TestServersOfTheKubeconfig(t *testing.T) {
	c := testClient(t, testKubeconfig)
	servers, err := c.servers()
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, s := range servers {
		names = append(names, s.context)
	}
	if want := []string{"s2", "s1", "s3"}; !slices.Equal(names, want) {
		t.Fatalf("servers %v, want %v", names, want)
	}
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		t.Fatal(err)
	}
	if config.WrapTransport == nil || config.TLSClientConfig.ServerName != anyServerName {
		t.Fatalf("the configuration reaches one server only: %+v", config)
	}
}

// Whoever names a server gets that server and no other.
func TestServerFlagIsObeyed(t *testing.T) {
	c := testClient(t, testKubeconfig)
	one := "https://10.0.0.3:9876"
	c.Flags.APIServer = &one
	config, err := c.Flags.ToRESTConfig()
	if err != nil {
		t.Fatal(err)
	}
	if config.WrapTransport != nil || config.Host != one {
		t.Fatalf("--server was not obeyed: %+v", config)
	}
}

func TestMissingContextIsNamed(t *testing.T) {
	c := testClient(t, strings.Replace(testKubeconfig, "current-context: s2", "current-context: gone", 1))
	if _, err := c.servers(); err == nil || !strings.Contains(err.Error(), `"gone"`) {
		t.Fatalf("error does not name the context: %v", err)
	}
}

// Clusters without a CA in the kubeconfig have nothing in common: a write must not go to another one.
func TestServersNeedTheSameCA(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"ours", "theirs"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, tt := range []struct {
		ours, theirs string
		want         int
	}{
		{"insecure-skip-tls-verify: true", "insecure-skip-tls-verify: true", 1},
		{"certificate-authority: " + dir + "/ours", "certificate-authority: " + dir + "/theirs", 3},
	} {
		text := strings.NewReplacer("certificate-authority-data: Y2E=", tt.ours, "certificate-authority-data: b3RoZXI=", tt.theirs).Replace(testKubeconfig)
		if servers, err := testClient(t, text).servers(); err != nil || len(servers) != tt.want {
			t.Errorf("%s: %v, %v; want %d servers", tt.ours, servers, err, tt.want)
		}
	}
}

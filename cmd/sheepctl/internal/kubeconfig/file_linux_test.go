package kubeconfig

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestOnlyAKubeconfigIsReplaced(t *testing.T) {
	const config = "apiVersion: v1\nkind: Config\ncurrent-context: a\n"
	path := filepath.Join(t.TempDir(), "config")
	for text, want := range map[string]string{
		"":                             "<nil>",
		"---\n" + config + "---\n":     "<nil>",
		"{\n\t\"kind\": \"Config\"\n}": "<nil>",
		"servers: [a]\n":               `"servers" is not a key`,
		config + config:                "already defined",
		config + "---\n" + config:      "several YAML documents",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := load(path); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
	if _, err := load(filepath.Dir(path)); !strings.Contains(fmt.Sprint(err), "not a regular file") {
		t.Errorf("a directory: got %v", err)
	}
}

func TestKubeconfigKeepsItsOwner(t *testing.T) {
	testenv.Root(t)
	path, config := filepath.Join(t.TempDir(), "config"), clientcmdapi.NewConfig()
	var file syscall.Stat_t
	err := errors.Join(write(config, path), os.Chown(path, 1000, 100), write(config, path), syscall.Stat(path, &file))
	if err != nil || file.Uid != 1000 || file.Gid != 100 {
		t.Errorf("the owner is %d:%d: %v", file.Uid, file.Gid, err)
	}
	if _, err := load(path); err != nil {
		t.Error(err)
	}
}

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"k8s.io/client-go/tools/clientcmd"
)

// machineKubeconfig is where a server on this machine keeps its kubeconfig.
func machineKubeconfig() string {
	dir := os.Getenv("SHEPHERD_DATA_DIR")
	if dir == "" {
		dir = "/var/lib/shepherd"
	}
	return filepath.Join(dir, "admin.kubeconfig")
}

// useMachineKubeconfig points KUBECONFIG at this machine's kubeconfig when the
// user has named none and has none of their own. It returns why there is none.
func useMachineKubeconfig(args []string) error {
	for _, a := range args {
		if a == "--kubeconfig" || strings.HasPrefix(a, "--kubeconfig=") {
			return nil
		}
	}
	if os.Getenv(clientcmd.RecommendedConfigPathEnvVar) != "" {
		return nil
	}
	if _, err := os.Stat(clientcmd.RecommendedHomeFile); err == nil {
		return nil
	}
	path := machineKubeconfig()
	f, err := os.Open(path)
	switch {
	case err == nil:
		_ = f.Close()
		return os.Setenv(clientcmd.RecommendedConfigPathEnvVar, path)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("you may not read %s, the kubeconfig of this machine's server: use sudo, or have an administrator copy it to %s for you", path, clientcmd.RecommendedHomeFile)
	default:
		return fmt.Errorf("there is no kubeconfig: copy %s of any server to %s, or name one with --kubeconfig", filepath.Base(path), clientcmd.RecommendedHomeFile)
	}
}

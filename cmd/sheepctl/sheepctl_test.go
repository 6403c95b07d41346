package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"
)

// A command without its names shows how it is written.
func TestMissingNamesAreExplained(t *testing.T) {
	cmd := newRemoveCommand(nil, genericiooptions.IOStreams{})
	if err := cmd.ValidateArgs(nil); err == nil || !strings.Contains(err.Error(), "remove NAME") {
		t.Errorf("got %v", err)
	}
	if err := cmd.ValidateArgs([]string{"s3"}); err != nil {
		t.Error(err)
	}
}

func TestMachineKubeconfigIsFound(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("SHEPHERD_DATA_DIR", dir)
	t.Setenv("KUBECONFIG", "")
	t.Setenv("HOME", dir)
	path := filepath.Join(dir, "admin.kubeconfig")
	useMachineKubeconfig(nil)
	if got := os.Getenv("KUBECONFIG"); got != "" {
		t.Fatalf("a missing file was used: %q", got)
	}
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	useMachineKubeconfig([]string{"get", "--kubeconfig=x"})
	if got := os.Getenv("KUBECONFIG"); got != "" {
		t.Fatalf("--kubeconfig was overruled: %q", got)
	}
	useMachineKubeconfig([]string{"get", "pods"})
	if got := os.Getenv("KUBECONFIG"); got != path {
		t.Fatalf("KUBECONFIG is %q, want %q", got, path)
	}
}

// Global flags may stand before our own commands, as before kubectl's.
func TestFlagsBeforeCommands(t *testing.T) {
	for _, args := range [][]string{{"--kubeconfig", "x", "cluster", "status"}, {"drill"}, {"get", "pods"}, {"image", "import", "f"}, {"image", "--data-dir", "d", "list"}} {
		cmd, _, err := newCommand(nil).Find(args)
		if err != nil || cmd.Name() == "sheepctl" {
			t.Errorf("%v finds %q: %v", args, cmd.Name(), err)
		}
		if args[0] == "image" && cmd.NonInheritedFlags().Lookup("data-dir") == nil {
			t.Errorf("%v: the help does not name --data-dir", args)
		}
	}
}

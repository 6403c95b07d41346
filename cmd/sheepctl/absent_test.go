package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/tools/clientcmd"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
)

// TestWithoutKubeconfig: who has none is told why, by every command that needs a
// server, and never sent to port 8080 of this machine.
func TestWithoutKubeconfig(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("SHEPHERD_DATA_DIR", dir)
	t.Setenv(clientcmd.RecommendedConfigPathEnvVar, "")
	home := clientcmd.RecommendedHomeFile
	clientcmd.RecommendedHomeFile = "/nonexistent/kubeconfig"
	defer func() { clientcmd.RecommendedHomeFile = home }()

	check := func(what string, want ...string) {
		t.Helper()
		said := ""
		cmdutil.BehaviorOnFatal(func(msg string, code int) { said = fmt.Sprint(msg, " exit ", code); panic(said) })
		defer cmdutil.DefaultBehaviorOnFatal()
		func() {
			defer func() { _ = recover() }() // as the program's end
			cmd := newCommand(useMachineKubeconfig(nil))
			cmd.SetArgs([]string{"cluster", "status"})
			if err := cmd.Execute(); err != nil {
				said = err.Error()
			}
		}()
		for _, part := range want {
			if !strings.Contains(said, part) {
				t.Errorf("%s: %q says nothing of %q", what, said, part)
			}
		}
	}
	check("there is none", "there is no kubeconfig", "--kubeconfig", "exit 1")

	if os.Getuid() != 0 {
		return // the file below could be read by its owner
	}
	path := filepath.Join(dir, "admin.kubeconfig")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		runtime.LockOSThread() // for good: the thread is another user's from here on, and ends with the goroutine
		if _, err := unix.SetfsuidRetUid(65534); err != nil {
			t.Error(err)
			return
		}
		check("it is the administrator's", "you may not read "+path, "sudo", "exit 1")
	}()
	<-ended
}

// A command over SSH needs no kubeconfig. It asks for the user's name at its end, before it reports its own result.
func TestCommandOverSSHEndsWithoutKubeconfig(t *testing.T) {
	t.Setenv(clientcmd.RecommendedConfigPathEnvVar, filepath.Join(t.TempDir(), "missing"))
	cmdutil.BehaviorOnFatal(func(message string, _ int) { t.Fatalf("the program has ended: %s", message) })
	defer cmdutil.DefaultBehaviorOnFatal()
	c := apiclient.New(genericclioptions.NewConfigFlags(true), errors.New("there is no kubeconfig"))
	if name := ownName(t.Context(), c); name != "" {
		t.Errorf("the user is %q", name)
	}
}

func TestVersionFlag(t *testing.T) {
	var out strings.Builder
	cmd := newCommand(nil)
	cmd.SetArgs([]string{"--version"})
	cmd.SetOut(&out)
	if err := cmd.Execute(); err != nil || !strings.HasPrefix(out.String(), "sheepctl version v") {
		t.Errorf("%q, %v", out.String(), err)
	}
}

// What kubectl's users have written into their kuberc holds here as well.
func TestPreferences(t *testing.T) {
	path := filepath.Join(t.TempDir(), "kuberc")
	const text = "apiVersion: kubectl.config.k8s.io/v1beta1\nkind: Preference\naliases:\n- {name: names, command: get, options: [{name: output, default: name}]}\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd, _, err := newCommand(nil, "sheepctl", "--kuberc="+path, "names", "pods").Find([]string{"names"})
	if err != nil || cmd.Flag("output").Value.String() != "name" {
		t.Errorf("the alias is %v, %v", cmd.Name(), err)
	}
	own, _, err := newCommand(nil, "sheepctl", "--kuberc="+path, "cluster", "status").Find([]string{"cluster", "status"})
	if err != nil || own.Name() != "status" {
		t.Errorf("with preferences the command of our own is %v, %v", own.Name(), err)
	}
}

package e2e

import (
	"context"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestInformers has the libraries of four languages follow some ConfigMaps. Each reads the leader's own
// admin.kubeconfig, and prints "set NAME VALUE" or "delete NAME" for each change.
//
//gate:release operations
func TestInformers(t *testing.T) {
	testenv.Long(t)
	informers(t, "", "") // skips before any server starts
	c := newCluster(t, 0, "event-ring-bytes: 1Mi\n")
	f := &followed{t: t, c: c, clients: map[string]*background{}}
	leader, desk := c.leader(t), c.sheepctl(t)
	f.set("a", "listed")
	for name, cmd := range informers(t, filepath.Join(leader.Data(), "admin.kubeconfig"), desk.home) {
		f.clients[name] = desk.background(t, cmd, name)
	}
	f.wantEachChange()
	f.set("a", "watched")
	f.set("b", "watched")
	f.wantEachChange()

	f.whileKilled(leader, func() {
		f.set("a", "missed")
		f.set("a", "missed-too")
		f.delete("b")
		f.set("c", "missed")
	})
	f.set("d", "resumed")
	f.wantEachChange()

	before := f.revision()
	f.signal(syscall.SIGSTOP) // or they could resume before their server has caught up, and still has their version
	f.whileKilled(leader, func() {
		f.set("transient", "expired")
		f.delete("transient")
		f.delete("c")
		f.set("a", "expired")
		f.overflowHistory()
	})
	f.awaitExpiry(leader, before)
	f.signal(syscall.SIGCONT)
	f.wantState()
	f.set("e", "after-the-list")
	f.wantState()
	for name := range f.clients {
		if changes := f.changesOf(name); slices.Contains(changes, "set transient expired") {
			t.Errorf("the version of %s has not expired: %q", name, changes)
		}
	}
}

// informers returns a command for each library.
func informers(t *testing.T, kubeconfig, home string) map[string]*exec.Cmd {
	python, node := testenv.Fetched(t, "forge/python/bin/python"), testenv.Program(t, "node")
	classes := testenv.Fetched(t, "forge/pyspark/pyspark/jars") + "/*"
	sources, err := filepath.Abs("testdata/informers")
	noError(t, err)
	commands := map[string][]string{
		"fabric8":    {testenv.Fetched(t, "forge/java17/bin/java"), "-XX:TieredStopAtLevel=1", "-cp", classes, sources + "/Informer.java"},
		"JavaScript": {node, sources + "/informer.cjs"},
		"Python":     {python, "-u", sources + "/informer.py", "official"},
		"kr8s":       {python, "-u", sources + "/informer.py", "kr8s"},
		"kubeclient": {testenv.Fetched(t, "ruby/ruby"), sources + "/informer.rb"},
	}
	modules := testenv.Fetched(t, "javascript/node_modules")
	all := map[string]*exec.Cmd{}
	for name, command := range commands {
		all[name] = exec.Command(command[0], command[1:]...)
		all[name].Env = []string{"KUBECONFIG=" + kubeconfig, "HOME=" + home, "NODE_PATH=" + modules}
	}
	return all
}

// followed makes the changes that the clients follow.
type followed struct {
	t       *testing.T
	c       *testCluster
	clients map[string]*background
	changes []string // as the clients print them
}

func (f *followed) set(name, value string) {
	f.t.Helper()
	f.put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"followed": ""}}, Data: map[string]string{"v": value}})
	f.changes = append(f.changes, "set "+name+" "+value)
}

// put may repeat its write, which then changes nothing.
func (f *followed) put(m *corev1.ConfigMap) {
	f.t.Helper()
	f.c.await(f.t, 10*time.Second, "a write of "+m.Name, func(ctx context.Context) error {
		_, err := f.c.client.CoreV1().ConfigMaps("default").Update(ctx, m, metav1.UpdateOptions{})
		if apierrors.IsNotFound(err) {
			_, err = f.c.client.CoreV1().ConfigMaps("default").Create(ctx, m, metav1.CreateOptions{})
		}
		return err
	})
}

func (f *followed) delete(name string) {
	f.t.Helper()
	noError(f.t, f.c.client.CoreV1().ConfigMaps("default").Delete(f.t.Context(), name, metav1.DeleteOptions{}))
	f.changes = append(f.changes, "delete "+name)
}

func (f *followed) overflowHistory() {
	for i := range 12 {
		f.put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "padding"}, Data: map[string]string{"v": fmt.Sprint(i, strings.Repeat("x", 256<<10))}})
	}
}

// whileKilled makes changes that the clients of that server cannot see until it has started again.
func (f *followed) whileKilled(server *daemons.Host, change func()) {
	f.t.Helper()
	noError(f.t, server.Daemon.Kill())
	change()
	noError(f.t, server.Daemon.Start())
	noError(f.t, f.c.serversHealthy())
}

func (f *followed) signal(s syscall.Signal) {
	for _, client := range f.clients {
		noError(f.t, client.cmd.Process.Signal(s))
	}
}

func (f *followed) revision() string {
	list, err := f.c.client.CoreV1().ConfigMaps("default").List(f.t.Context(), metav1.ListOptions{})
	noError(f.t, err)
	return list.ResourceVersion
}

// awaitExpiry returns when the server no longer has the changes that follow the revision.
func (f *followed) awaitExpiry(server *daemons.Host, revision string) {
	p := f.c.sheepctl(f.t)
	p.kubeconfig = filepath.Join(server.Data(), "admin.kubeconfig")
	f.c.await(f.t, 30*time.Second, "an expired version", func(context.Context) error {
		if out, _ := p.try(f.t, "", "get", "--raw=/api/v1/namespaces?watch=1&timeoutSeconds=1&resourceVersion="+revision); !strings.Contains(out, `"code":410`) {
			return fmt.Errorf("the watch has %q", out)
		}
		return nil
	})
}

func (f *followed) changesOf(client string) (changes []string) {
	out, _ := f.clients[client].output()
	for line := range strings.Lines(out) {
		if strings.HasPrefix(line, "set ") || strings.HasPrefix(line, "delete ") {
			changes = append(changes, strings.TrimSpace(line))
		}
	}
	return changes
}

// wantEachChange requires every change so far, once and in order.
func (f *followed) wantEachChange() {
	f.t.Helper()
	f.want(func(changes []string) bool { return slices.Equal(changes, f.changes) })
}

// wantState requires only the result of the changes.
func (f *followed) wantState() {
	f.t.Helper()
	f.want(func(changes []string) bool { return maps.Equal(resultOf(changes), resultOf(f.changes)) })
}

func (f *followed) want(isRight func(changes []string) bool) {
	f.t.Helper()
	for name, client := range f.clients {
		f.c.await(f.t, 30*time.Second, name, func(context.Context) error {
			if isRight(f.changesOf(name)) {
				return nil
			}
			out, _ := client.output()
			return fmt.Errorf("after %q, it has printed\n%s", f.changes, out)
		})
	}
}

func resultOf(changes []string) map[string]string {
	state := map[string]string{}
	for _, change := range changes {
		if words := strings.Fields(change); words[0] == "set" {
			state[words[1]] = words[2]
		} else {
			delete(state, words[1])
		}
	}
	return state
}

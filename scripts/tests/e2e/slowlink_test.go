package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func readyz(ctx context.Context, client kubernetes.Interface) error {
	if body, err := client.CoreV1().RESTClient().Get().AbsPath("/readyz").MaxRetries(0).DoRaw(ctx); err != nil {
		return fmt.Errorf("%w: %s", err, body)
	}
	return nil
}

// TestCatchUpBehindSlowLink shapes the leader's interface with tc. The simulation asserts the
// times; here they are logged.
//
//gate:release operations
func TestCatchUpBehindSlowLink(t *testing.T) {
	testenv.Program(t, "tc")
	c := newCluster(t, 0, usualConfig)
	leader, behind := c.servers[0], c.servers[2]
	writer, reader := c.clientAt(t, leader), c.clientAt(t, behind)
	tc := func(args string) {
		t.Helper()
		if err := leader.Run(exec.Command("tc", strings.Fields(args)...)); err != nil {
			t.Fatalf("tc %s: %v", args, err)
		}
	}
	const size = 900_000
	for _, link := range []struct{ count, mbit int }{{10, 20}, {36, 100}, {2, 2}} {
		c.await(t, 20*time.Second, "the chosen leader", func(context.Context) error {
			if out, code := c.sheepctl(t).try(t, "", "cluster", "transfer", leader.Name); code != 0 {
				return errors.New(out)
			}
			return nil
		})
		if err := behind.Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
		for i := range link.count {
			object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("large-%d-%d", link.mbit, i)}, Data: map[string]string{"x": strings.Repeat("x", size)}}
			if _, err := writer.CoreV1().ConfigMaps("default").Create(t.Context(), object, metav1.CreateOptions{}); err != nil {
				t.Fatal(err)
			}
		}
		tc(fmt.Sprintf("qdisc add dev eth0 root tbf rate %dmbit burst 32k latency 2s", link.mbit))
		before := strings.Count(leader.Daemon.Tail(10000), "state=silent")
		if err := behind.Daemon.Start(); err != nil {
			t.Fatal(err)
		}
		begun := time.Now()
		c.await(t, 2*time.Minute, "the follower is ready", func(ctx context.Context) error { return readyz(ctx, reader) })
		t.Logf("%d bytes at %d Mbit/s: ready %v after its start; the link needs %v; the leader found a peer silent %d times",
			link.count*size, link.mbit, time.Since(begun).Round(10*time.Millisecond), time.Duration(link.count*size*8/link.mbit)*time.Microsecond,
			strings.Count(leader.Daemon.Tail(10000), "state=silent")-before)
		tc("qdisc del dev eth0 root")
	}
}

// TestUnreachableAdvertisedAddress: the first server advertises an address that only it has.
//
//gate:release operations
func TestUnreachableAdvertisedAddress(t *testing.T) {
	const wrong = "127.0.0.2:9877"
	c := newCluster(t, 0, usualConfig)
	first, err := c.addHost("a", 21, "--mode", "server", "--name", "a", "--bootstrap", "--addr", ":9877", "--advertise", wrong)
	if err != nil {
		t.Fatal(err)
	}
	token := first.Data() + "/token/server"
	joiner, err := c.addHost("b", 22, "--mode", "server", "--name", "b", "--join", first.IP+":9877", "--token-file", token)
	if err != nil {
		t.Fatal(err)
	}
	c.workers = append(c.workers, first, joiner) // for the cleanup
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(first.Daemon.Start())
	c.await(t, 30*time.Second, "the token", func(context.Context) error { _, err := os.Stat(token); return err })
	must(joiner.Daemon.Start())
	ctl := func(args ...string) string {
		var out strings.Builder
		cmd := exec.Command(binDir+"/sheepctl", append([]string{"--kubeconfig", first.Data() + "/admin.kubeconfig"}, args...)...)
		cmd.Stdout, cmd.Stderr = &out, &out
		err := first.Run(cmd)
		return fmt.Sprint(out.String(), err)
	}
	expect := func(what string, text func() string, wants ...string) {
		t.Helper()
		c.await(t, time.Minute, what, func(context.Context) error {
			got := text()
			for _, want := range wants {
				if !strings.Contains(got, want) {
					return fmt.Errorf("%q is not in: %s", want, got)
				}
			}
			return nil
		})
	}
	cause := []string{"cannot reach server a at its advertised address " + wrong, "--advertise"}
	ready := func() string { return ctl("--server", "https://"+joiner.IP+":"+port, "get", "--raw", "/readyz") }
	expect("the log", func() string { return joiner.Daemon.Tail(100) }, cause...)
	expect("readiness", ready, cause...)
	expect("the status", func() string { return ctl("cluster", "status") }, append(cause, "nonvoter")...)
	expect("the doctor", func() string { return ctl("doctor") }, cause...)
	expect("a manual promotion", func() string { return ctl("cluster", "promote", "b") }, cause...)

	must(first.Daemon.Kill())
	first.Daemon.Args[len(first.Daemon.Args)-1] = first.IP + ":9877"
	must(first.Daemon.Start())
	expect("the promotion", func() string { return first.Daemon.Tail(100) }, "server promoted to voter")
	expect("readiness", ready, "ok<nil>")
}

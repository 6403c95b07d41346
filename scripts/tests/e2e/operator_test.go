package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// oldWidget is a manifest in the version that needs conversion, also for the admission webhooks.
func oldWidget(metadata, spec string) string {
	return fmt.Sprintf("apiVersion: operator.example.com/v1beta1\nkind: Widget\nmetadata: {%s}\nspec: {%s}\n", metadata, spec)
}

// TestOperator runs an operator on controller-runtime in pods, and kills the leader in the middle
// of webhook calls. Each write commits once, and the operator reconciles it.
//
//gate:release operations
func TestOperator(t *testing.T) {
	c := newCluster(t, 1, usualConfig)
	p := c.installExtension(t, "testdata/manager/operator")
	c.awaitOutput(t, p, "get endpoints operator -o jsonpath={.subsets[0].addresses[1].ip}", "10.42.")
	denied := step{args: "create -f -", stdin: oldWidget("name: large", "size: 10"), refused: true,
		want: []string{`admission webhook "validate.operator.example.com" denied the request: at most 9 replicas`}}
	p.steps(t, []step{
		denied,
		{args: "apply --server-side -f -", stdin: oldWidget("name: first", "size: 1"), want: []string{"one replica is not redundant"}},
		{args: "wait --for=jsonpath={.status.replicas}=1 widget/first --timeout=100s"},
	})
	want := "1:1,"
	for i := range 3 {
		leader, hold := c.leader(t), fmt.Sprint("hold-", i)
		follower := c.servers[slices.IndexFunc(c.servers, func(s *daemons.Host) bool { return s != leader })]
		create := p.background(t, p.command(oldWidget("generateName: w-, annotations: {hold: "+hold+"}", ""),
			"create", "-f", "-", "--server=https://"+follower.IP+":"+port), "create during a leader kill")
		c.await(t, 20*time.Second, "the webhook call", func(ctx context.Context) error {
			_, err := c.client.CoreV1().ConfigMaps("operator").Get(ctx, hold, metav1.GetOptions{})
			return err
		})
		if err := leader.Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
		create.await(t, " created")
		p.steps(t, []step{denied})
		want += "2:2," // the mutating webhook's default
		c.awaitOutput(t, p, "get widgets.v1beta1.operator.example.com -o go-template=<{{range.items}}{{.spec.size}}:{{.status.replicas}},{{end}}>", "<"+want+">")
		c.restore(t)
	}
	p.steps(t, []step{
		{args: "get pods -o jsonpath=<{..restartCount}>", want: []string{"<0 0>"}},
		{args: "apply --server-side -f -", stdin: oldWidget("name: first", "size: 5")},
		{args: "wait --for=jsonpath={.data.replicas}=5 configmap/first --timeout=100s"},
		{args: "delete crd widgets.operator.example.com --timeout=100s"}, // it waits for the operator's finalizers
	})
	c.awaitOutput(t, p, "get configmaps -l widget", "No resources found")
}

package bootstrap

import (
	"testing"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestRestoreIsConfirmedForItsOwnEpoch(t *testing.T) {
	for _, annotated := range []plan.Object{plantest.Namespace("kube-system"), plantest.Node("w1")} {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			planner := plantest.Gathering(serverInfo{}, Plan)
			c.ReadyNodes("w1")
			c.Settle(planner)
			if err := c.Store.Rebase(2); err != nil {
				t.Fatal(err)
			}
			c.Index = index.New(c.Store)
			c.MarkRestored()
			for _, epoch := range []string{"1", "2"} {
				plantest.Edit(c, annotated, func(o plan.Object) { o.SetAnnotations(map[string]string{wire.AnnotationRestoreEpoch: epoch}) })
				c.Settle(planner)
				if got, want := c.Store.View().RestoreUnconfirmed(), epoch == "1"; got != want {
					t.Errorf("%s confirms epoch %s: unconfirmed = %v, want %v", annotated.GetName(), epoch, got, want)
				}
			}
		})
	}
}

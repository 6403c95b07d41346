package issuer

import (
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
)

func TestUnconfirmedRestoreAsksNoCA(t *testing.T) {
	bubble(t, func(t *testing.T, c *cluster, f *fakeCA) {
		confirm := c.MarkRestored()
		c.publishWeb()
		c.wantEvent("RestoreNotConfirmed", "confirm-restore")
		f.want(t, task.Register, 0)
		f.want(t, task.PlaceOrder, 0)
		confirm()
		c.pass(time.Minute)
		f.want(t, task.PlaceOrder, 1)
	})
}

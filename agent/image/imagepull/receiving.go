package imagepull

import (
	"context"
	"errors"
	"sync"

	"github.com/shepherd-project/shepherd/agent/image"
)

var errGaveWay = errors.New("the second copy has given way to a user's import")

// receiving admits one arriving image for each namespace, because each may use all that is left of the quota.
// It is safe for concurrent use.
type receiving struct {
	yields sync.Map // by namespace, the func() that asks the arriving image to give way
}

// begin returns a nil end if the namespace is busy. A user's import then ends a second copy, and succeeds at its next attempt.
func (r *receiving) begin(ctx context.Context, namespace string) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	yield := func() {}
	if image.IsUnasked(ctx) {
		yield = func() { cancel(errGaveWay) }
	}
	other, busy := r.yields.LoadOrStore(namespace, yield)
	if !busy {
		return ctx, func() {
			r.yields.Delete(namespace)
			cancel(nil)
		}
	}
	if !image.IsUnasked(ctx) {
		other.(func())()
	}
	cancel(nil)
	return ctx, nil
}

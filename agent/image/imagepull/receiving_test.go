package imagepull

import (
	"context"
	"errors"
	"testing"

	"github.com/shepherd-project/shepherd/agent/image"
)

func TestOnlyASecondCopyGivesWayAndOnlyToAUser(t *testing.T) {
	user, unasked := t.Context(), image.Unasked(t.Context())
	for name, c := range map[string]struct {
		first, second context.Context
		want          error
	}{
		"a user meets a copy": {unasked, user, errGaveWay},
		"a copy meets a user": {user, unasked, nil},
		"two users":           {user, user, nil},
		"two copies":          {unasked, unasked, nil},
	} {
		var r receiving
		ctx, end := r.begin(c.first, "shop")
		if _, other := r.begin(c.second, "blog"); other == nil || ctx.Err() != nil {
			t.Errorf("%s: two namespaces affect each other", name)
		}
		if _, other := r.begin(c.second, "shop"); other != nil || !errors.Is(context.Cause(ctx), c.want) {
			t.Errorf("%s: the second is admitted: %t; the first has %v, want %v", name, other != nil, context.Cause(ctx), c.want)
		}
		end()
		if _, next := r.begin(c.second, "shop"); next == nil {
			t.Errorf("%s: the next attempt is refused", name)
		}
	}
}

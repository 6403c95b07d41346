package join

import (
	"context"
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

// resending handles each request twice. In between, a new server b joins.
type resending struct{ *solo }

func (r resending) RemoveServer(_ context.Context, name string) (bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := len(r.servers)
	r.servers = slices.DeleteFunc(r.servers, func(s wire.Server) bool { return s.ID == name || s.Name == name })
	return len(r.servers) < before, nil
}

func (r resending) Forward(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	r.gate.HandleForwarded(ctx, req)
	if err := r.AddServer(ctx, "b-00000003", "new:9876"); err != nil {
		return nil, err
	}
	return r.solo.Forward(ctx, req)
}

func TestResentRemovalSparesNewServerOfTheSameName(t *testing.T) {
	d := newDoor(t)
	gate := d.solo.gate
	gate.cfg.Cluster = resending{d.solo}
	if err := d.solo.AddServer(t.Context(), "b-00000002", "old:9876"); err != nil {
		t.Fatal(err)
	}
	if _, err := gate.remove(t.Context(), wire.MemberRequest{Name: "b"}); err != nil {
		t.Fatal(err)
	}
	if gate.isMember("b-00000002") || !gate.isMember("b-00000003") {
		t.Errorf("the members are %v", d.solo.Servers())
	}
	// An earlier release sends only the name.
	if res := gate.HandleForwarded(t.Context(), &wire.Request{Path: pathRemove, Body: []byte(`{"name":"b"}`)}); !res.Committed || gate.isMember("b-00000003") {
		t.Errorf("a removal by name gave %s", res.Body)
	}
}

package link

import "testing"

func TestForwardStreamRefusesWhatItCannotHold(t *testing.T) {
	g := newOutbox()
	one := func(b []byte) []byte { return append(b, 1, 2, 3) }
	if !g.add(2, one) || g.add(2, one) || !g.add(3, one) {
		t.Error("the bound is not kept")
	}
	if got, ok := g.take(nil); !ok || len(got) != 6 {
		t.Errorf("took %v, %v", got, ok)
	}
	done := make(chan struct{})
	close(done)
	if got, ok := g.take(done); ok {
		t.Errorf("took %v after the end", got)
	}
}

package simnet

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// A reader may hold a mutex between the parts of a frame, so no time may pass there.
func TestWritesOfOneInstantArriveTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := New(1).halfLocked("a", "b")
		c := &conn{in: h, out: h}
		for frame := range 20 {
			var arrivals []time.Time
			for _, part := range []string{"h", "b"} {
				if _, err := io.WriteString(c, part); err != nil {
					t.Fatal(err)
				}
			}
			for range 2 {
				if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
					t.Fatal(err)
				}
				arrivals = append(arrivals, time.Now())
			}
			if !arrivals[0].Equal(arrivals[1]) {
				t.Errorf("the parts of frame %d arrived at %v", frame, arrivals)
			}
		}
	})
}

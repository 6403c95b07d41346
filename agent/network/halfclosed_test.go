package network

import "testing"

func TestHalfClosedConnectionsLastAnHour(t *testing.T) {
	p := newPair(t)
	for before, want := range map[string]int{"60": 3600, "7200": 7200} {
		check(t, inNetNS(p.nsA, func() error { return writeSysctl(closeWaitSysctl, before) }))
		p.sync(t)
		var got int
		check(t, inNetNS(p.nsA, func() (err error) {
			got, err = readNumber(closeWaitSysctl)
			return err
		}))
		if got != want {
			t.Errorf("a timeout of %s s became %d s, want %d s", before, got, want)
		}
	}
}

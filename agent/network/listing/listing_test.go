package listing

import (
	"errors"
	"testing"

	"github.com/vishvananda/netlink"
)

func TestWhole(t *testing.T) {
	other := errors.New("no room")
	for name, c := range map[string]struct {
		changes int // lists that somebody disturbs
		then    error
		want    error
		asked   int
	}{
		"quiet":                  {0, nil, nil, 1},
		"changed meanwhile":      {3, nil, nil, 4},
		"changed without an end": {maxAttempts, nil, netlink.ErrDumpInterrupted, maxAttempts},
		"another error":          {1, other, other, 2},
	} {
		asked := 0
		all, err := Whole(func() ([]int, error) {
			if asked++; asked <= c.changes {
				return nil, netlink.ErrDumpInterrupted
			}
			return []int{asked}, c.then
		})
		if !errors.Is(err, c.want) || asked != c.asked || err == nil && len(all) != 1 {
			t.Errorf("%s: %v, %v, asked %d times", name, all, err, asked)
		}
	}
}

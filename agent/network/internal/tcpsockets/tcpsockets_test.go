package tcpsockets

import (
	"testing"

	_ "github.com/shepherd-project/shepherd/scripts/testenv" // hides the programs that a test has not declared
)

func FuzzSumUnsent(f *testing.F) {
	f.Add("  sl  local_address\n   0: 0100007F:1538 0100007F:9C40 04 00001001:00000000 04:00000014 00000000\n")
	f.Add("heading\nshort\n")
	f.Fuzz(func(t *testing.T, listing string) {
		if total, err := sumUnsent(listing); total < 0 || (err != nil && total != 0) {
			t.Errorf("%d, %v", total, err)
		}
	})
}

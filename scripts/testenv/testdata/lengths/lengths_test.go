// Package lengths has one test of each length. TestWhichTestsRun sees which of them run.
package lengths

import (
	"flag"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var _ = flag.Int("seeds", 1, "a flag of the package's own")

func TestShort(t *testing.T) {}

//gate:slow with a reason
//gate:norace
func TestSlow(t *testing.T) {}

func TestLong(t *testing.T) { testenv.Long(t) }

package install

import (
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/systemd"
)

func TestUnitsAreRecorded(t *testing.T) {
	for _, role := range layout.Roles {
		unit, err := systemd.Files.ReadFile(role.Unit())
		if err != nil {
			t.Fatal(err)
		}
		if sum := unitSum(string(unit)); !slices.Contains(shippedUnits, sum) {
			t.Errorf("%s has changed: add %q to shippedUnits, or later releases will not update it", role.Unit(), sum)
		}
	}
}

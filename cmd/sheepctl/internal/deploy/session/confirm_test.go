package session

import (
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
)

func TestOnlyACostStopsAScript(t *testing.T) {
	for name, c := range map[string]struct {
		add   func(*dialogue.Plan, string, ...any)
		want  string
		stops bool
	}{
		"plain":  {(*dialogue.Plan).Say, "] 5% of a\n", false},
		"outage": {(*dialogue.Plan).Outage, "] warning: 5% of a\n", false},
		"cost":   {(*dialogue.Plan).Cost, "] warning: 5% of a\n", true},
	} {
		var p dialogue.Plan
		c.add(&p, "%s of a", "5%")
		var out strings.Builder
		r := Options{Out: &out}.Begin()
		r.Show(p)
		if err := r.confirm(t.Context()); (err != nil) != c.stops || !strings.HasSuffix(out.String(), c.want) {
			t.Errorf("%s: got %q and %v", name, &out, err)
		}
	}
}

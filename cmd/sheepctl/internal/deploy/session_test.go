package deploy

import (
	"strings"
	"testing"
)

func TestOnlyACostStopsAScript(t *testing.T) {
	for name, c := range map[string]struct {
		add   func(*Plan, string, ...any)
		want  string
		stops bool
	}{
		"plain":  {(*Plan).Say, "] 5% of a\n", false},
		"outage": {(*Plan).Outage, "] warning: 5% of a\n", false},
		"cost":   {(*Plan).Cost, "] warning: 5% of a\n", true},
	} {
		var p Plan
		c.add(&p, "%s of a", "5%")
		var out strings.Builder
		r := Options{Out: &out}.Begin()
		r.Show(p)
		if err := r.confirm(t.Context()); (err != nil) != c.stops || !strings.HasSuffix(out.String(), c.want) {
			t.Errorf("%s: got %q and %v", name, &out, err)
		}
	}
}

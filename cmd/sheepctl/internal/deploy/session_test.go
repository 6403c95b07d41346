package deploy

import (
	"strings"
	"testing"
)

func TestOnlyACostStopsAScript(t *testing.T) {
	for name, c := range map[string]struct {
		add   func(*plan, string, ...any)
		want  string
		stops bool
	}{
		"plain":  {(*plan).say, "] 5% of a\n", false},
		"outage": {(*plan).outage, "] warning: 5% of a\n", false},
		"cost":   {(*plan).cost, "] warning: 5% of a\n", true},
	} {
		var p plan
		c.add(&p, "%s of a", "5%")
		var out strings.Builder
		r := Options{Out: &out}.begin()
		r.show(p)
		if err := r.confirm(t.Context()); (err != nil) != c.stops || !strings.HasSuffix(out.String(), c.want) {
			t.Errorf("%s: got %q and %v", name, &out, err)
		}
	}
}

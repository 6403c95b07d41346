package setting

import (
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

func TestAddsFamily(t *testing.T) {
	dual := layout.Settings{"cluster-cidr": {"10.42.0.0/16", "FD00:1::/48"}}
	for _, c := range []struct {
		old, next layout.Settings
		name      string
		want      bool
	}{
		{nil, dual, "cluster-cidr", true},
		{nil, dual, "node-mask-ipv6", true},
		{nil, dual, "node-mask", false},
		{dual, dual, "node-mask-ipv6", false},
		{dual, nil, "cluster-cidr", false},
		{nil, layout.Settings{"cluster-cidr": {"fd00:1::/48,10.42.0.0/16"}}, "cluster-cidr", false},
	} {
		if got := AddsFamily(c.old, c.next, c.name); got != c.want {
			t.Errorf("%s from %v to %v: %v", c.name, c.old, c.next, got)
		}
	}
}

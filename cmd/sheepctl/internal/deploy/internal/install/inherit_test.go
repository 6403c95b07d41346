package install

import (
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

func TestHostSettingsAreNotPassedOn(t *testing.T) {
	own := layout.Settings{"log-level": {"debug"}, "cluster-cidr": {"10.7.0.0/16"}}
	first := &machine.Service{Host: &machine.Host{Own: own}, Settings: machine.Merged(own, layout.Settings{"holder-grace": {"9s"}})}
	if got := passedOnBy(first, layout.Server).Keys(); !slices.Equal(got, []string{"cluster-cidr", "holder-grace"}) {
		t.Errorf("a new server gets %v", got)
	}
}

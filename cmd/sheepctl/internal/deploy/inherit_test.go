package deploy

import (
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

func TestHostSettingsAreNotPassedOn(t *testing.T) {
	own := layout.Settings{"log-level": {"debug"}, "cluster-cidr": {"10.7.0.0/16"}}
	first := &Service{Host: &Host{Own: own}, Settings: Merged(own, layout.Settings{"holder-grace": {"9s"}})}
	if got := passedOnBy(first, layout.Server).Keys(); !slices.Equal(got, []string{"cluster-cidr", "holder-grace"}) {
		t.Errorf("a new server gets %v", got)
	}
}

package up

import (
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestNewJoinKeepsOnlyHostNames(t *testing.T) {
	old := []string{"10.0.0.1:9876", "10.0.0.2", "[fd00::1]:9876", "api.example.com:9876", "b:9876"}
	got := joinAddresses(old, []wire.Member{{Address: "10.1.0.1:9876"}, {Address: "b:9876"}})
	if want := []string{"10.1.0.1:9876", "b:9876", "api.example.com:9876"}; !slices.Equal(got, want) {
		t.Errorf("join is %v, want %v", got, want)
	}
}

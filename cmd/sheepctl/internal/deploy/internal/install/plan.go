package install

import (
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// planNewCluster also returns the settings that are guessed for the first server, or nil.
func planNewCluster(first *machine.Service) (p dialogue.Plan, guess layout.Settings) {
	guess = first.SSHAdvertise()
	advertise := machine.Merged(first.Kept, guess, first.Host.Wanted[first.Role]).Get("advertise")
	p.SayOf(first.Host.Label, "will create a new cluster as server %s", strings.TrimSuffix(first.Name()+" at "+advertise, " at "))
	return p, guess
}

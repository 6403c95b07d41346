package deploy

import (
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// planNewCluster also returns the settings that are guessed for the first server, or nil.
func planNewCluster(first *Service) (p Plan, guess layout.Settings) {
	guess = first.SSHAdvertise()
	advertise := Merged(first.Kept, guess, first.Host.Wanted[first.Role]).Get("advertise")
	p.SayOf(first.Host.Label, "will create a new cluster as server %s", strings.TrimSuffix(first.Name()+" at "+advertise, " at "))
	return p, guess
}

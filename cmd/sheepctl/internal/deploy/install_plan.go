package deploy

import (
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// planNewCluster also returns the settings that are guessed for the first server, or nil.
func planNewCluster(first *service) (p plan, guess layout.Settings) {
	guess = first.sshAdvertise()
	advertise := merged(first.kept, guess, first.host.wanted[first.role]).Get("advertise")
	p.sayOf(first.host.label, "will create a new cluster as server %s", strings.TrimSuffix(first.name()+" at "+advertise, " at "))
	return p, guess
}

package setting

import (
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// scope says which machines have the same value of a setting. Joins and `sheepctl doctor` both follow it.
type scope int

const (
	// allServers is the scope of a server's settings, unless they declare another. Clients reach any server, and
	// whichever is the leader applies its own values.
	allServers  scope = iota
	allMachines       // workers inherit it too
	eachServer        // servers should agree, but it needs files that a new machine may lack
	anyServer         // a new server inherits it, and may differ
	oneMachine
)

var scopes = map[string]scope{
	"cluster-cidr": allMachines, "service-cidr": allMachines, "dns-domain": allMachines, "external-ips": allMachines,

	"audit-log": eachServer, "audit-log-bytes": eachServer, "audit-log-keep": eachServer,
	"backup-dir": eachServer, "backup-interval": eachServer, "backup-keep": eachServer,
	"backup-passphrase-file": eachServer, "backup-no-encryption": eachServer,

	"tls-san": anyServer,

	"name": oneMachine, "addr": oneMachine, "advertise": oneMachine,
	"data-dir": oneMachine, "run-dir": oneMachine, "supervised": oneMachine,
}

func scopeOf(name string) scope {
	if declared, ok := scopes[name]; ok {
		return declared
	}
	if Known(name) && AppliesTo(name, layout.Server) && !layout.ForJoining(name) {
		return allServers
	}
	return oneMachine
}

// Shared reports whether all servers should have the same value.
func Shared(name string) bool {
	s := scopeOf(name)
	return s != oneMachine && s != anyServer && AppliesTo(name, layout.Server)
}

// Inherited returns those of a server's settings that a new machine gets from it.
func Inherited(from layout.Settings, by layout.Role) layout.Settings {
	inherited := layout.Settings{}
	for name, value := range from {
		if s := scopeOf(name); s == allMachines || by == layout.Server && (s == allServers || s == anyServer) {
			inherited[name] = value
		}
	}
	return inherited
}

package main

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// warnOfNoEffect names the given settings that do nothing here, and where they would.
func (s *settings) warnOfNoEffect() {
	given := layout.Settings{}
	for name := range s.set {
		if f := s.flags.Lookup(name); s.roles[name] != nil && f.Deprecated == "" { // a command's own flags have no role
			given[name] = []string{f.Value.String()}
		}
	}
	// The installer checks a worker's routes against the CIDRs, and takes a new worker's settings from a server's file.
	passedOn := layout.Settings{}
	if s.installing || s.ConfigFile == layout.Role(s.Mode).Config() {
		passedOn = setting.Inherited(given, layout.Agent)
	}
	for _, name := range given.Keys() {
		switch unmet, remedy := setting.UnmetParts(given, name); {
		case passedOn[name] != nil:
		case !s.applies(name) && s.isServer():
			s.advise(name, "has no effect on a server", "give it to the agents"+otherPlace(name, layout.Agent, "worker-settings"))
		case !s.applies(name):
			s.advise(name, "has no effect on an agent", "give it to the servers"+otherPlace(name, layout.Server, "server-settings"))
		case name == "token-file" && s.Mode == modeStandalone:
			s.advise(name, "has no effect in standalone mode", "to join a cluster, use --mode server or --mode agent, with --join")
		case unmet != "":
			s.advise(name, unmet, remedy)
		}
	}
}

// counterparts do for one role what the key does for the other.
var counterparts = map[string]string{"name": "node-name", "node-name": "name", "advertise": "node-ip", "node-ip": "advertise"}

func otherPlace(name string, role layout.Role, section string) string {
	place := " (--mode " + string(role) + ", " + role.Config() + ", or " + section + " in a cluster file)"
	if instead := counterparts[name]; instead != "" {
		place += ", or use " + instead + " here"
	}
	return place
}

// warnOfMistypedVariables names variables that resemble a setting. Others may belong to anybody.
func (s *settings) warnOfMistypedVariables(values map[string]string) {
	for _, variable := range slices.Sorted(maps.Keys(values)) {
		name, ours := strings.CutPrefix(strings.ToLower(strings.ReplaceAll(variable, "_", "-")), "shepherd-")
		if !ours {
			continue
		}
		// Any short word is near some setting.
		if meant := s.nearest(name); meant != "" && envName(meant) != variable && (meant == name || len(name) > 4) {
			s.warnings = append(s.warnings, settingWarning{
				source: variable, problem: "has no effect, because there is no such setting", remedy: "did you mean " + envName(meant) + "?",
			})
		}
	}
}

// sharedValues are the values in effect that `sheepctl doctor` compares between servers.
func (s *settings) sharedValues() map[string]string {
	values := map[string]string{}
	s.flags.VisitAll(func(f *pflag.Flag) {
		if !setting.Shared(f.Name) || f.Deprecated != "" {
			return
		}
		if values[f.Name] = setting.Mask(f.Name, f.Value.String()); setting.IsPath(f.Name) && values[f.Name] != "" {
			values[f.Name] = "(a path)"
		}
	})
	return values
}

package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/finding"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// settings finds servers that disagree. Those of earlier releases report no settings, or fewer.
func (v *verdict) settings() {
	var compared []string
	holders := map[string]map[string][]string{} // servers by setting and value
	for _, s := range v.servers {
		if s.Reports == nil || len(s.Reports.Settings) == 0 {
			continue
		}
		compared = append(compared, s.subject)
		for name, value := range s.Reports.Settings {
			if holders[name] == nil {
				holders[name] = map[string][]string{}
			}
			holders[name][value] = append(holders[name][value], s.subject)
		}
	}
	maps.DeleteFunc(holders, func(_ string, byValue map[string][]string) bool { return len(byValue) == 1 })
	c := v.Check("settings", "cluster")
	if len(holders) == 0 && len(compared) > 1 {
		c.OK(some(compared) + " have the same settings")
	}
	for _, name := range slices.Sorted(maps.Keys(holders)) {
		var sides []string
		for _, value := range slices.Sorted(maps.Keys(holders[name])) {
			sides = append(sides, cmp.Or(value, "not set")+" on "+some(holders[name][value]))
		}
		status, remedy := finding.Warning, fmt.Sprintf("put %s under server-settings in the cluster file and run `sheepctl cluster up -f FILE`, or correct it on each server and restart that", name)
		if setting.Fixed(name) != "" {
			status, remedy = finding.Failed, "give each server the value with which the cluster was created, in /etc/shepherd/server.yaml, and restart it"
		}
		c.Add(status, fmt.Sprintf("the servers disagree on %s: %s", name, strings.Join(sides, "; ")), remedy)
	}
}

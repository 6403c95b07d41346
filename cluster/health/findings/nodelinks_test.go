package findings

import (
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestANodeThatKnowsNoLiveServer(t *testing.T) {
	const member = "10.0.0.1:9876"
	for name, c := range map[string]struct {
		stored   []string
		stranded bool
	}{
		"only former servers": {[]string{"10.9.0.1:9876", "10.9.0.2:9876"}, true},
		"one that is left":    {[]string{"10.9.0.1:9876", member}, false},
		"no record":           {nil, false},
	} {
		s := healthy()
		s.Status.Members[0].Address = member
		s.Silent = map[string]time.Duration{"w1": time.Minute}
		s.StoredServers = func(string) []string { return c.stored }
		f := findingWithKey(t, s, "node:node/w1")
		if strings.Contains(f.Message, "knows no live server") != c.stranded || strings.Contains(f.Remedy, "`sheepctl cluster up`") != c.stranded {
			t.Errorf("%s: %s. %s", name, f.Message, f.Remedy)
		}
	}
}

func TestANodeThatHasMissedANewCA(t *testing.T) {
	for _, isLeftOut := range []bool{true, false} {
		s := healthy()
		s.Silent = map[string]time.Duration{"w1": time.Minute}
		s.HasOldCA = func(node string) bool { return isLeftOut && node == "w1" }
		f := findingWithKey(t, s, "node:node/w1")
		isExplained := strings.Contains(f.Message, "rotate-ca") && strings.Contains(f.Remedy, "`sheepctl cluster up`")
		if isExplained != isLeftOut || (isLeftOut && strings.Contains(f.Remedy, "by itself")) {
			t.Errorf("left out %v: %s. %s", isLeftOut, f.Message, f.Remedy)
		}
	}
}

func TestACutLinkNeedsAnotherThatWorks(t *testing.T) {
	connected, missing := &wire.AgentLinks{}, &wire.AgentLinks{Missing: []string{"w1"}}
	unsettled := &wire.AgentLinks{Unsettled: []string{"w1"}}
	for name, c := range map[string]struct {
		links [3]*wire.AgentLinks
		down  bool
		cut   bool
	}{
		"one server misses it":       {links: [3]*wire.AgentLinks{missing, connected, connected}, cut: true},
		"its agent is stopped":       {links: [3]*wire.AgentLinks{missing, missing, missing}},
		"it has just returned":       {links: [3]*wire.AgentLinks{missing, unsettled, unsettled}},
		"the others are of the past": {links: [3]*wire.AgentLinks{missing, nil, nil}},
		"it is down":                 {links: [3]*wire.AgentLinks{missing, connected, connected}, down: true},
	} {
		s := healthy()
		for i, m := range s.Status.Members {
			s.Responses["server/"+m.Name].Server.Reports = wire.ServerReports{Agents: c.links[i]}
		}
		if c.down {
			s.Silent = map[string]time.Duration{"w1": time.Minute}
		}
		var message string
		for _, f := range Judge(s).Findings {
			if f.Key == "server-links:node/w1" {
				message = f.Message
			}
		}
		if (message != "") != c.cut || (c.cut && !strings.Contains(message, "server "+s.Status.Members[0].Name+" (")) {
			t.Errorf("%s: the finding is %q", name, message)
		}
	}
}

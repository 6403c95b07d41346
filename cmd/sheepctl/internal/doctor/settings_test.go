package doctor

import (
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestServersThatDisagree(t *testing.T) {
	type values = map[string]string
	for want, servers := range map[string][]values{
		"":                                  {nil, nil, {"a": "1"}},
		"ok: s0, s1 have the same settings": {{"a": "1"}, {"a": "1", "newer": "2"}, nil},
		"warning: the servers disagree on api-address: not set on s1; 10.0.0.50 on s0, s2": {{"api-address": "10.0.0.50"}, {"api-address": ""}, {"api-address": "10.0.0.50"}},
		"failed: the servers disagree on node-mask: 24 on s0; 25 on s1":                    {{"node-mask": "24"}, {"node-mask": "25"}, nil},
	} {
		e := healthy()
		for i, settings := range servers {
			e.servers[i].Reports = &wire.ServerReports{Settings: settings}
		}
		var got []string
		for _, f := range e.judge().Findings {
			if f.Check == "settings" {
				got = append(got, string(f.Status)+": "+f.Message)
			}
		}
		if strings.Join(got, "\n") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

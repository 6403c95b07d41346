package findings

import (
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestOutdatedMachinesFailTheVersion(t *testing.T) {
	s := healthy()
	s.Nodes[0].Status.NodeInfo.ContainerRuntimeVersion = "shepherd://1.37.2+shepherd"
	s.Responses["node/w0"].Err = ErrOlder
	s.Nodes[1].Status.NodeInfo.ContainerRuntimeVersion = "shepherd://0.11.0-0.20270109021554+4236035"
	for i, version := range []string{wire.LastRelease, "v0.9.0+61c4a64", ""} {
		s.Status.Members[i].Version, s.Status.Members[i].MaxLevel = version, 1
	}
	remedies := map[string]string{
		"node/w0": "`sheepctl cluster upgrade`", "server/s1": wire.LastRelease, "server/s2": wire.LastRelease,
	}
	for _, f := range everything(s) {
		if f.Check != "version" {
			continue
		}
		remedy, outdated := remedies[f.Subject]
		if !outdated || f.Status != Failed || f.Planned || !strings.Contains(f.Remedy, remedy) {
			t.Errorf("got %+v", f)
		}
		delete(remedies, f.Subject)
	}
	if len(remedies) > 0 {
		t.Errorf("no finding for %v", remedies)
	}
}

package systemd

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

// preinstall runs the script on a machine with a stopped server. Without members, its cluster does not respond.
func preinstall(t *testing.T, installed string, members ...wire.Member) (out string, passed bool) {
	t.Helper()
	status, err := json.Marshal(wire.ClusterStatus{Members: members})
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	programs := map[string]string{
		"systemctl": fmt.Sprintf(`case $4 in
			MainPID) echo 0 ;;
			UnitFileState) echo enabled ;;
			ExecStart) echo '{ path=%s/shepherd ; argv[]=%[1]s/shepherd --mode server ; ignore_errors=no }' ;;
			esac`, bin),
		"shepherd": fmt.Sprintf("[ -n '%s' ] && echo 'shepherd %[1]s (go1.26.8, linux/amd64)'", installed),
		"sheepctl": fmt.Sprintf("[ %d != 0 ] && echo '%s'", len(members), status),
	}
	for name, script := range programs {
		if err := os.WriteFile(filepath.Join(bin, name), []byte("#!/bin/sh\n"+script+"\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("sh", "-c", Preinstall)
	cmd.Env = append(os.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
	text, err := cmd.CombinedOutput()
	return string(text), err == nil
}

func TestPreinstallAgreesWithTheCommands(t *testing.T) {
	for _, version := range []string{
		"v1.37.0+shepherd", "v0.1.0-0.20261225204751+0960cd4", "v0.9.0", "v0.10.0", "v0.10.0-0.20270105102457+73b41a8",
		"v0.11.0-0", "v0.11.0-0+0123456", "v0.11.0-0.20270109021553+0123456", "v0.11.0-0.20270109021554+4236035",
		"v0.11.0-rc.1", "v0.11.0", "v0.11.0+4236035.dirty", "v0.11.1", "v1.0.0", wire.LastRelease, wire.ThisRelease().String(),
	} {
		refusal := support.CheckServer("b", support.VersionIn("shepherd "+version))
		if out, passed := preinstall(t, version); passed != (refusal == nil) {
			t.Errorf("%s on this machine: passed=%t, but the commands say %v\n%s", version, passed, refusal, out)
		}
		own := wire.Member{Name: "a", Healthy: true, Version: wire.LastRelease}
		out, passed := preinstall(t, wire.LastRelease, own, wire.Member{Name: "b", Version: version})
		if passed != (refusal == nil) || (refusal != nil && !strings.HasPrefix(out, refusal.Error())) {
			t.Errorf("%s on another server: passed=%t with %q, but the commands say %v", version, passed, out, refusal)
		}
	}
}

func TestPreinstallWithoutAVersion(t *testing.T) {
	for name, c := range map[string]struct {
		installed string
		members   []wire.Member
		passes    bool
		want      string
	}{
		"a damaged program":      {passes: true},
		"a server that is down":  {wire.LastRelease, []wire.Member{{Name: "b"}}, true, "warning: server b does not respond"},
		"a server that has none": {wire.LastRelease, []wire.Member{{Name: "b", Healthy: true}}, false, "server b has " + support.Unnumbered},
	} {
		if out, passed := preinstall(t, c.installed, c.members...); passed != c.passes || !strings.HasPrefix(out, c.want) {
			t.Errorf("%s: passed=%t with %q, want %t with %q", name, passed, out, c.passes, c.want)
		}
	}
}

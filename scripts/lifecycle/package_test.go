package lifecycle

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// upgradeWithPod starts a cluster with the given shepherd and runs a pod, which must survive
// the upgrade to v9.0.0. It returns the check of that pod.
func (h *host) upgradeWithPod(shepherd, upgrade string) func() {
	h.t.Helper()
	h.ok(shepherd+" install --mode standalone", "server a is ready", "agent a is ready")
	pod := h.runPod("web", h)
	h.ok(upgrade)
	h.await("sheepctl cluster status | grep -F v9.0.0+; sheepctl get nodes -o wide | grep -F shepherd://9.0.0+")
	pod()
	return pod
}

// remove expects that only data and configuration stay.
func (h *host) remove(command string) {
	h.t.Helper()
	h.ok(command + "; test -s /var/lib/shepherd/server.json; test -s /etc/shepherd/agent.yaml")
	h.await("! pgrep -a '^(web|shepherd)'")
	h.fails("find /usr /etc/systemd -name 'shepherd*' -o -name sheepctl | grep .")
}

func TestPackages(t *testing.T) {
	t.Parallel()
	for format, commands := range map[string][2]string{"deb": {"dpkg --refuse-downgrade -i", "dpkg -r"}, "rpm": {"rpm -U", "rpm -e"}} {
		t.Run(format, func(t *testing.T) {
			s := newSite(t, "a")
			need(t, "candidate")
			a, install, remove := s.hosts["a"], commands[0], commands[1]
			a.ok(install+" /builds/candidate/*."+format+"; shepherd version", "shepherd v9.0.0-rc.1+")
			pod := a.upgradeWithPod("shepherd", install+" /builds/dist/*."+format)

			// Over SSH, the package manager stays in charge.
			const back = "sheepctl cluster upgrade --servers a --no-encryption --from /builds/candidate"
			if format == "deb" {
				s.laptop.fails(back, "--allow-downgrade", "No machine was changed")
			}
			s.laptop.ok(back+" --allow-downgrade", "upgrading leader a", "upgrading agent a", "upgraded to v9.0.0-rc.1")
			a.ok("dpkg-query -W shepherd-cluster || rpm -q shepherd-cluster", "9.0.0~rc.1")
			pod()
			a.remove(remove + " shepherd-cluster")
		})
	}
}

func TestGoInstall(t *testing.T) {
	s := newSite(t, "a")
	script, err := filepath.Abs("testdata/goinstall")
	must(t, err)
	must(t, exec.Command("go", "mod", "graph").Run()) // downloads the go.mod files that a build does not need
	var out strings.Builder
	cmd := exec.Command(script, t.TempDir(), work+"/gobin")
	cmd.Stdout, cmd.Stderr = &out, os.Stderr
	must(t, s.laptop.Run(cmd)) // with this machine's files, but without its network and mounts
	t.Logf("go install took %v of CPU time", cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())

	a, commit := s.hosts["a"], out.String()[:7]
	a.ok("/builds/gobin/shepherd version; /builds/gobin/sheepctl version --client", "v0.8.1-0.20260101000000+"+commit, "v1.37.2+shepherd.0.8.1-0.20260101000000."+commit)
	a.upgradeWithPod("/builds/gobin/shepherd", "/builds/new/bin/shepherd install; systemctl restart shepherd-server shepherd-agent")
	a.remove("systemctl stop shepherd-agent; shepherd cleanup; /builds/new/scripts/uninstall")
}

// `go install` uses cgo wherever there is a C compiler, and the DNS server filters system calls.
func TestDNSServerWithCgo(t *testing.T) {
	cmd := exec.Command("go", "test", "-vet=off", "-v", "-run=^TestThreadsStartUnderSeccomp$", "../../agent/dns/responder")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=1")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestMakeInstallWithoutRoot(t *testing.T) {
	h := newSite(t).laptop
	makefile, err := os.ReadFile("../../Makefile")
	must(t, err)
	h.ok("cd /tmp; ln -s /builds/new/* .; cat >Makefile <<'END'\n" + string(makefile) + "END")
	blank := h.unchanged(installedFiles)
	h.ok("cd /tmp; sudo -u guest make -o build install DESTDIR='/tmp/my stage' PREFIX=/usr; stat -c %U 'my stage/usr/bin/shepherd'", "guest")
	h.ok("cd /tmp; sudo -u guest make uninstall DESTDIR='/tmp/my stage' PREFIX=/usr; ! test -e 'my stage/usr/bin/shepherd'")
	blank()
	h.ok("cd /tmp; sudo -u admin make -o build install PREFIX=/opt; stat -c %U /opt/bin/shepherd", "root")
}

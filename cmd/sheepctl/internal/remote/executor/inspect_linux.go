package executor

import (
	"bytes"
	"os"
	"regexp"
	"runtime"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

var execPath = regexp.MustCompile(`\{ path=([^;]*)/shepherd ;`)

func inspect(checksums bool) (f remote.Facts, err error) {
	f = remote.Facts{Arch: runtime.GOARCH, State: systemState(), Uploaded: isUploaded(), Services: map[layout.Role]remote.Service{}}
	if f.Hostname, err = os.Hostname(); err != nil {
		return f, err
	}
	if ends := strings.Fields(os.Getenv("SSH_CONNECTION")); len(ends) == 4 {
		f.Address = ends[2]
	}
	routes, err := os.ReadFile("/proc/net/route")
	if err := unlessMissing(err); err != nil {
		return f, err
	}
	f.OnlyIPv6 = bytes.Count(routes, []byte("\n")) <= 1 // its first line is a header
	units, err := output("systemctl", "show", "-p", "ExecStart", layout.Server.Unit(), layout.Agent.Unit())
	if err != nil {
		return f, err
	}
	if path := execPath.FindStringSubmatch(units); path != nil {
		f.Bin = path[1]
		f.Packager = packagerOf(f.Bin + "/shepherd")
	}
	for _, role := range layout.Roles {
		if f.Services[role], err = inspectService(role, checksums); err != nil {
			return f, err
		}
	}
	f.Time = time.Now()
	return f, nil
}

func packagerOf(path string) string {
	switch {
	case succeeds("rpm", "-qf", path):
		return "rpm"
	case succeeds("dpkg", "-S", path):
		return "deb"
	}
	return ""
}

func inspectService(role layout.Role, checksum bool) (s remote.Service, err error) {
	config, err := os.ReadFile(role.Config())
	if err := unlessMissing(err); err != nil {
		return s, err
	}
	s.Config, s.OnTrial = string(config), exists(rollbackFile(role))
	pid, err := mainPID(role.Unit())
	if err != nil {
		return s, err
	}
	program := "/proc/" + pid + "/exe"
	if checksum {
		s.Running, err = sum(program)
	} else if exists(program) {
		s.Running = "unknown"
	}
	return s, err
}

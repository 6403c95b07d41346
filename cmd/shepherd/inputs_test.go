package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func noError(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// awaitInput waits until the server's diagnosis of an input, as "ok|warning|failed: MESSAGE", has all parts.
func (s *testServer) awaitInput(check string, parts ...string) {
	s.t.Helper()
	eventually(s.t, 20*time.Second, "input "+check, func() error {
		var d wire.ServerDiagnosis
		_, body, err := s.get(wire.PathDiagnosis)
		if err = errors.Join(err, json.Unmarshal([]byte(body), &d)); err != nil {
			return err
		}
		text := ""
		for _, in := range d.Reports.Inputs {
			if in.Check == check {
				text = map[[2]bool]string{{}: "ok: ", {true, false}: "failed: ", {false, true}: "warning: "}[[2]bool{in.Failed, in.Warning}] + in.Message
			}
		}
		for _, part := range parts {
			if !strings.Contains(text, part) {
				return fmt.Errorf("%q lacks %q", text, part)
			}
		}
		return nil
	})
}

func (s *testServer) stopCleanly() {
	s.t.Helper()
	s.signal(syscall.SIGTERM)
	if code := s.wait(20 * time.Second); code != 0 {
		s.t.Fatalf("exit code %d", code)
	}
}

func awaitBackup(t *testing.T, dir string) (file string) {
	t.Helper()
	eventually(t, 8*time.Second, "a backup in "+dir, func() error { // less than the keeper's own retry
		files, err := filepath.Glob(dir + "/shepherd-*.backup")
		if len(files) == 0 {
			return errors.Join(err, errors.New("there is none"))
		}
		file = files[0]
		return nil
	})
	return file
}

func wantEmpty(t *testing.T, dir string) {
	t.Helper()
	if files, err := filepath.Glob(dir + "/shepherd-*"); err != nil || len(files) > 0 {
		t.Fatalf("%v, %v", files, err)
	}
}

func TestServerRunsWithoutOptionalInputs(t *testing.T) {
	ctl, dir := sheepctl(t), t.TempDir()
	s := newServer(t, "a").run(t, "--bootstrap", "--backup-interval=1h", "--backup-dir", dir+"/backups", "--backup-passphrase-file", dir+"/pass",
		"--audit-log", dir+"/log/audit", "--oidc-issuer-url=https://"+freeAddress(t), "--oidc-client-id=a", "--oidc-ca-file", dir+"/ca")
	s.awaitReady()
	s.writeSecrets(1, 1)
	out, ok := ctl(s, "doctor")
	for check, cause := range map[string]string{"backup": "--backup-passphrase-file: read", "audit-log": "open the audit log", "oidc": "--oidc-ca-file: open"} {
		want := regexp.MustCompile(`failed +` + check + ` +server/a +it cannot .*\n +Detail: ` + cause)
		if ok || !want.MatchString(out) {
			t.Errorf("doctor lacks %q:\n%s", want, out)
		}
		if !strings.Contains(s.out.String(), cause) || s.metric(`shepherd_optional_input_usable{check="`+check+`"}`) != 0 {
			t.Errorf("the log or the metric does not report %s", check)
		}
	}

	noError(t, os.Mkdir(dir+"/backups", 0o700), os.Mkdir(dir+"/log", 0o700), os.WriteFile(dir+"/pass", []byte("\n"), 0o600))
	s.awaitInput("backup", "failed", "is empty")
	wantEmpty(t, dir+"/backups")
	noError(t, os.WriteFile(dir+"/pass", []byte("correct horse\n"), 0o600))
	if h, err := backup.ReadHeader(awaitBackup(t, dir+"/backups")); err != nil || h.Encryption == nil {
		t.Errorf("the backup is not encrypted: %v", err)
	}
	s.awaitInput("audit-log", "ok")

	noError(t, os.Rename(dir+"/backups", dir+"/away"), os.Mkdir(dir+"/backups", 0o700))
	s.awaitInput("backup", "warning", "bare mount point")
}

func needMounts(t *testing.T) {
	t.Helper()
	testenv.Root(t)
}

func mountFor(t *testing.T, source, dir, kind string, flags uintptr, options string) {
	t.Helper()
	noError(t, syscall.Mount(source, dir, kind, flags, options))
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // the test may have done it
}

func TestBackupsAvoidABareMountPoint(t *testing.T) {
	needMounts(t)
	share, point := t.TempDir(), t.TempDir()
	s := newServer(t, "a")
	s.extra = append(s.extra, "--backup-interval=1h", "--backup-dir", point, "--backup-no-encryption")
	mountFor(t, share, point, "", syscall.MS_BIND, "")
	noError(t, syscall.Mount("", point, "", syscall.MS_BIND|syscall.MS_REMOUNT|syscall.MS_RDONLY, ""))
	s.run(t, "--bootstrap").awaitReady()
	s.awaitInput("backup", "failed", "read-only")
	noError(t, syscall.Mount("", point, "", syscall.MS_BIND|syscall.MS_REMOUNT, ""))
	first := awaitBackup(t, share)
	s.stopCleanly()

	noError(t, syscall.Unmount(point, syscall.MNT_DETACH), os.Remove(first))
	s.run(t).awaitReady()
	s.awaitInput("backup", "failed", "nothing is mounted on "+point)
	eventually(t, 10*time.Second, "a failed backup", func() error {
		if s.metric(`shepherd_backups_total{result="failed"}`) == 0 {
			return errors.New("none was tried")
		}
		return nil
	})
	wantEmpty(t, point)
	mountFor(t, share, point, "", syscall.MS_BIND, "")
	awaitBackup(t, share)

	noError(t, syscall.Unmount(point, syscall.MNT_DETACH))
	s.awaitInput("backup", "failed", "remove "+s.dir+"/backup-dir.json")
	noError(t, os.Remove(s.dir+"/backup-dir.json"))
	awaitBackup(t, point)
}

// A FUSE mount that nobody serves blocks every call, as a dead NFS server does.
func TestServerRunsWithInputsThatHang(t *testing.T) {
	needMounts(t)
	fuse, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		t.Skip("needs FUSE: ", err)
	}
	defer fuse.Close()
	s, dir := newServer(t, "a").run(t, "--bootstrap"), t.TempDir()
	s.awaitReady()
	s.stopCleanly()
	noError(t, os.WriteFile(dir+"/pass", []byte("correct horse\n"), 0o600))
	mountFor(t, "none", dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", fuse.Fd()))
	s.extra = append(s.extra, "--backup-interval=1h", "--backup-dir", dir, "--backup-passphrase-file", dir+"/pass", "--audit-log", dir+"/audit",
		"--oidc-issuer-url=https://"+freeAddress(t), "--oidc-client-id=a", "--oidc-ca-file", dir+"/ca", "--join", s.address, "--token-file", dir+"/token")
	s.run(t).awaitReady()
	s.writeSecrets(1, 1)
	s.stopCleanly()

	s.run(t).awaitReady()
	s.awaitInput("backup", "failed", "did not respond")
	noError(t, syscall.Unmount(dir, syscall.MNT_DETACH), fuse.Close())
	awaitBackup(t, dir)
	s.awaitInput("audit-log", "ok")
}

func TestCheckRefusesWhatTheUnitHides(t *testing.T) {
	others := " --oidc-issuer-url=https://" + freeAddress(t) + " --oidc-client-id=a --mode=server --addr=" + freeAddress(t)
	for args, want := range map[string]string{
		"--backup-dir=/var/tmp":              "--backup-dir /var/tmp: PrivateTmp",
		"--backup-passphrase-file=/root/p":   "--backup-passphrase-file /root/p: ProtectHome",
		"--audit-log=/var/tmp/absent/audit":  "--audit-log /var/tmp/absent/audit: PrivateTmp",
		"--oidc-ca-file=/home/absent/ca.crt": "--oidc-ca-file /home/absent/ca.crt: ProtectHome",
		"--run-dir=/run/user/0/absent":       "--run-dir /run/user/0/absent: ProtectHome",
	} {
		var out strings.Builder
		code := run(append(strings.Fields("check "+args+others), "--data-dir", t.TempDir()), nil, &out, &out)
		if code != 1 || !strings.Contains(strings.Join(strings.Fields(out.String()), " "), "failed sandbox "+want) {
			t.Errorf("%s: exit code %d\n%s", args, code, &out)
		}
	}
}

// A new path setting of servers needs a place in serverPaths.
func TestEveryServerPathIsChecked(t *testing.T) {
	s, unchecked := newSettings(), map[string]bool{}
	for _, group := range s.groups {
		group.VisitAll(func(f *pflag.Flag) {
			if slices.Contains(s.roles[f.Name], layout.Server) && setting.IsPath(f.Name) && f.Value.Type() == "string" {
				unchecked["--"+f.Name] = true
				noError(t, f.Value.Set("/a"))
			}
		})
	}
	for _, p := range s.serverPaths() {
		delete(unchecked, p.Setting)
	}
	if len(unchecked) > 0 {
		t.Error(unchecked)
	}
}

func TestRegistryFilesStopOnlyANewAgent(t *testing.T) {
	dir := t.TempDir()
	args := []string{"--mode=standalone", "--data-dir", dir, "--registry-config", dir + "/absent"}
	if _, err := loadInput(t, "", args, nil); err == nil || !strings.Contains(err.Error(), "/absent") {
		t.Errorf("a new agent accepts a missing file: error %v", err)
	}
	noError(t, os.Mkdir(filepath.Join(dir, agentDir), 0o700), os.WriteFile(filepath.Join(dir, agentDir, "agent.json"), []byte(`{"node":"a"}`), 0o600))
	_, err := loadInput(t, "", args, nil)
	noError(t, err)
}

func TestServerRunsWithoutItsAPIAddress(t *testing.T) {
	needMounts(t)
	runDir := filepath.Join(t.TempDir(), "run")
	noError(t, os.WriteFile(runDir, nil, 0o600))
	d := &disturber{t: t, disk: "32m", done: map[string]int{}}
	d.startServersWith(func(s *testServer) {
		s.extra = []string{"--addr", ":9876", "--advertise", s.address, "--api-address", apiAddress, "--run-dir", filepath.Join(runDir, s.name)}
	})
	for _, s := range d.servers {
		s.awaitInput("api-address", "failed", "not a directory")
	}
	noError(t, os.Remove(runDir))
	for _, s := range d.servers {
		s.awaitInput("api-address", "ok")
	}
	shared := *d.servers[0]
	shared.address = apiAddress + ":9876"
	shared.awaitReady()
}

package hostcheck

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/systemd"
)

func TestUnitObstacles(t *testing.T) {
	shipped, err := systemd.Files.ReadFile("shepherd-server.service")
	if err != nil {
		t.Fatal(err)
	}
	link := filepath.Join(t.TempDir(), "link")
	if err := os.Symlink("/home/absent", link); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		override, path string
		write          bool
		want           string
	}{
		{"", "/var/tmp", true, "PrivateTmp"},
		{"", "/srv/../tmp//a", false, "PrivateTmp"},
		{"", "/home/ann/pass", false, "ProtectHome"},
		{"", "/root/a", true, "ProtectHome"},
		{"", "/run/user/0/a", false, "ProtectHome"},
		{"", "/etc/shepherd/audit.log", true, "ProtectSystem"},
		{"", "/etc/shepherd/pass", false, ""},
		{"", "/var/tmpfiles", true, ""},
		{"", "/homes/a", true, ""},
		{"PrivateTmp=no", link + "/a", true, "ProtectHome"},
		{"PrivateTmp=no", "/var/tmp", true, ""},
		{"BindPaths=/srv/a:/var/tmp/a:rbind", "/var/tmp/a/b", true, ""},
		{"ReadWritePaths=/home/a", "/home/a", true, "ProtectHome"},
		{"ProtectHome=read-only", "/home/a", false, ""},
		{"ProtectHome=read-only", "/home/a", true, "ProtectHome"},
		{"ProtectHome=read-only\nReadWritePaths=/srv -/home/a", "/home/a/b", true, ""},
	} {
		if got := parseUnit(string(shipped)+c.override).obstacle(c.path, c.write); got.property != c.want {
			t.Errorf("%+v: %q", c, got.cause)
		}
	}
}

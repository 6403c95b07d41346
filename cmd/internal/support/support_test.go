package support

import (
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestOutputOfEachRelease(t *testing.T) {
	for _, c := range []struct {
		out, version string
		supported    bool
	}{
		{"shepherd v1.37.0+shepherd (go1.26.8, linux/amd64)\n", Unnumbered, false},
		{"shepherd v0.1.0-0.20261225204751+0960cd4 (Kubernetes API 1.37, go1.26.8, linux/amd64)\n", "v0.1.0-0.20261225204751+0960cd4", false},
		{"shepherd v0.10.0 (Kubernetes API 1.37, go1.26.8, linux/amd64)\n", "v0.10.0", false},
		{"shepherd v0.11.0-0.20270109021554+4236035 (Kubernetes API 1.38)\n", "v0.11.0-0.20270109021554+4236035", true},
		{"shepherd v0.11.0 (Kubernetes API 1.38)\n", "v0.11.0", true},
		{"shepherd " + wire.ThisRelease().String(), wire.ThisRelease().String(), true},
		{"Usage: shepherd [OPTIONS...]", "", false},
		{"", "", false},
	} {
		version := VersionIn(c.out)
		if version != c.version {
			t.Errorf("%q has the version %q, want %q", c.out, version, c.version)
		}
		for _, err := range []error{CheckServer("a", version), CheckSource(version)} {
			if (err == nil) != c.supported {
				t.Errorf("%q: got %v, want supported=%t", c.out, err, c.supported)
			}
			if err != nil && !strings.Contains(err.Error(), "through "+wire.LastRelease) {
				t.Errorf("%q: %q does not say what to do", c.out, err)
			}
		}
	}
}

func TestVersionInKubernetes(t *testing.T) {
	if got := VersionInKubernetes("v1.37.0+shepherd"); got != Unnumbered {
		t.Errorf("the first releases have %q", got)
	}
	for _, version := range []string{"v0.9.0", "v0.11.0-0", "v0.11.0-0.20270109021554", "v0.11.0"} {
		for _, commit := range []string{"", "4236035", "0123456"} {
			gitVersion := wire.Release{Version: version, Commit: commit}.Kubernetes().GitVersion
			if got := VersionInKubernetes(gitVersion); got != version {
				t.Errorf("%s has the version %q, want %q", gitVersion, got, version)
			}
		}
	}
}

func TestCheckMembers(t *testing.T) {
	for name, c := range map[string]struct {
		member  wire.Member
		refused bool
	}{
		"the last release":   {wire.Member{Healthy: true, Version: wire.LastRelease}, false},
		"no response":        {wire.Member{}, false},
		"older":              {wire.Member{Healthy: true, Version: "v0.9.0"}, true},
		"older, not healthy": {wire.Member{Version: "v0.9.0"}, true},
		"no version":         {wire.Member{Healthy: true}, true},
	} {
		c.member.Name = "b"
		err := CheckMembers([]wire.Member{{Name: "a", Healthy: true, Version: wire.LastRelease}, c.member})
		if (err != nil) != c.refused || (c.refused && !strings.HasPrefix(err.Error(), "server b has ")) {
			t.Errorf("%s: got %v, want refused=%t", name, err, c.refused)
		}
	}
}

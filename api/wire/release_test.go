package wire

import (
	"testing"

	"k8s.io/apimachinery/pkg/util/version"
)

func TestReleaseOfBuildInfo(t *testing.T) {
	for _, c := range []struct{ module, commit, own, kubernetes string }{
		{"v0.3.0", "", "v0.3.0", "0.3.0"},
		{"v0.3.0-rc.1+dirty", "0123456789abcdef", "v0.3.0-rc.1+0123456.dirty", "0.3.0-rc.1.0123456.dirty"},
		{"v0.3.1-0.20260102030405-abcdef012345", "", "v0.3.1-0.20260102030405+abcdef0", "0.3.1-0.20260102030405.abcdef0"},
		{"v0.0.0-20260102030405-abcdef012345", "", "v0.1.0-0.20260102030405+abcdef0", "0.1.0-0.20260102030405.abcdef0"},
		{"", "", "v0.0.0-unknown", "0.0.0-unknown"},
	} {
		r := releaseOf(c.module, c.commit)
		got := r.Kubernetes().GitVersion
		if r.String() != c.own || got != "v1.37.2+shepherd."+c.kubernetes {
			t.Errorf("%q: %s and %s", c.module, r, got)
		}
		// A pre-release would fail a chart's ">=1.25.0".
		if v, err := version.ParseSemantic(got); err != nil || v.PreRelease() != "" {
			t.Errorf("%s is no release version: %v", got, err)
		}
	}
}

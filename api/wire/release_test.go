package wire

import (
	"testing"

	"k8s.io/apimachinery/pkg/util/version"
)

func TestReleaseOfBuildInfo(t *testing.T) {
	next := nextRelease[1:]
	for _, c := range []struct{ module, commit, own, kubernetes string }{
		{"v0.3.0", "", "v0.3.0", "0.3.0"},
		{"v0.3.0-rc.1+dirty", "0123456789abcdef", "v0.3.0-rc.1+0123456.dirty", "0.3.0-rc.1.0123456.dirty"},
		{"v8.3.1-0.20260102030405-abcdef012345", "", "v8.3.1-0.20260102030405+abcdef0", "8.3.1-0.20260102030405.abcdef0"},
		{"v0.3.1-0.20260102030405-abcdef012345", "", nextRelease + "-0.20260102030405+abcdef0", next + "-0.20260102030405.abcdef0"},
		{"v0.0.0-20260102030405-abcdef012345", "", nextRelease + "-0.20260102030405+abcdef0", next + "-0.20260102030405.abcdef0"},
		{archiveVersion("1767323045 abcdef0123456789"), "", nextRelease + "-0.20260102030405+abcdef0", next + "-0.20260102030405.abcdef0"},
		{archiveVersion("$Format:%ct %H$"), "", nextRelease + "-0", next + "-0"},
	} {
		r := releaseOf(c.module, c.commit)
		got := r.Kubernetes().GitVersion
		if r.String() != c.own || got != "v1.38.0+shepherd."+c.kubernetes {
			t.Errorf("%q: %s and %s", c.module, r, got)
		}
		// A pre-release would fail a chart's ">=1.25.0".
		if v, err := version.ParseSemantic(got); err != nil || v.PreRelease() != "" {
			t.Errorf("%s is no release version: %v", got, err)
		}
	}
}

func TestSupportedBeginsWithTheLastRelease(t *testing.T) {
	for reported, want := range map[string]bool{
		"":                                 false,
		"v1.37.0+shepherd":                 false,
		"v0.9.0-0.20270104175050+61c4a64":  false,
		"v0.10.0-0.20270105102457+73b41a8": false,
		"v0.10.0":                          false,
		"v0.11.0-0":                        false,
		"v0.11.0-0.20270109021553+0123456": false,
		"v0.11.0-0.20270109021554+4236035": true,
		"v0.11.0+4236035.dirty":            true,
		"v0.11.1":                          true,
		releaseOf("", "").String():         true,
		ThisRelease().String():             true,
	} {
		if got := Supported(reported); got != want {
			t.Errorf("Supported(%q) = %t, want %t", reported, got, want)
		}
	}
}

// `sheepctl cluster upgrade` and the package managers refuse a version that sorts lower.
func TestLaterBuildsSortHigher(t *testing.T) {
	builds := []string{
		"v0.1.0-0.20261225204751+0960cd4", // what the programs of v0.3.0 report
		"v0.3.0",
		"v0.4.0-0.20261229010127+dff4bdf", // and those of v0.4.0
		"v0.4.0",
		"v0.5.0-0.20261231130859+32fe96f", // and those of v0.5.0
		"v0.5.0",
		"v0.6.0-0.20270101101202+d52e2aa", // and those of v0.6.0
		"v0.6.0",
		"v0.7.0-0.20270102093317+64c1f12", // and those of v0.7.0
		"v0.7.0",
		"v0.8.0-0.20270103142620+9d53dce", // and those of v0.8.0
		"v0.8.0",
		"v0.9.0-0.20270104175050+61c4a64", // and those of v0.9.0
		"v0.9.0",
		"v0.10.0-0.20270105102457+73b41a8", // and those of v0.10.0
		"v0.10.0",
		"v0.11.0-0.20270109021554+4236035", // and those of v0.11.0
		"v0.11.0",
		releaseOf("", "").String(),
		releaseOf("v0.0.0-20261226000000-abcdef012345", "").String(),
		releaseOf("v0.3.1-0.20261227000000-abcdef012345+dirty", "").String(),
		releaseOf(nextRelease+"-rc.1", "").String(),
		releaseOf(nextRelease+"-rc.1.0.20261228000000-abcdef012345", "").String(),
		releaseOf(nextRelease, "").String(),
	}
	for i, later := range builds[1:] {
		if !version.MustParseSemantic(builds[i]).LessThan(version.MustParseSemantic(later)) {
			t.Errorf("%s does not sort above %s", later, builds[i])
		}
	}
}

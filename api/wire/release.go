package wire

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	semver "k8s.io/apimachinery/pkg/util/version"
	"k8s.io/apimachinery/pkg/version"
)

// nextRelease is the release that this tree leads up to. Raise it in the first commit after a release.
const nextRelease = "v0.12.0"

// LastRelease is the only earlier release that can run in one cluster with this build.
const LastRelease = "v0.11.0"

// oldestSupported is what the programs of LastRelease report if they were built without its tag.
const oldestSupported = LastRelease + "-0.20270109021554"

// Supported reports whether a program with this version can run in one cluster with this build.
// The version has the form of Release.String. The first releases report none, so any other text is too old.
func Supported(version string) bool {
	if strings.Contains(version, "+shepherd") {
		return false // This is a Kubernetes version, which the first releases print instead of their own.
	}
	v, err := semver.ParseSemantic(version)
	if err != nil {
		return false
	}
	return v.AtLeast(semver.MustParseSemantic(oldestSupported))
}

// Earlier reports whether a program with this version is of LastRelease, or older. The version has the form of Release.String.
func Earlier(version string) bool {
	v, err := semver.ParseSemantic(version)
	return err == nil && v.LessThan(semver.MustParseSemantic(nextRelease+"-0"))
}

// archived becomes the commit's time and hash when `git archive` exports the tree: see .gitattributes.
const archived = "$Format:%ct %H$"

// Set by the Makefile: a version that overrides the tag, and the checkout's pseudo-version
// for git worktrees, in which Go records none.
var linkedVersion, linkedCheckout string

// Release identifies the source that a program was built from.
type Release struct {
	// Version is a tag such as v0.12.0. An earlier commit without a tag has v0.12.0-0.TIME, which
	// sorts below that release and above all earlier builds. Source without a commit has v0.12.0-0.
	Version string
	// Commit is empty if Go recorded none, as after `go install` of a tag.
	Commit string
	// Modified marks a build with uncommitted changes.
	Modified bool
}

// ThisRelease describes the running program. It needs no linker flags.
func ThisRelease() Release { return thisRelease() }

var thisRelease = sync.OnceValue(func() Release {
	module, commit := cmp.Or(linkedCheckout, archiveVersion(archived)), ""
	if info, ok := debug.ReadBuildInfo(); ok {
		if strings.HasPrefix(info.Main.Version, "v") {
			module = info.Main.Version
		}
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				commit = s.Value
			}
		}
	}
	r := releaseOf(module, commit)
	r.Version = cmp.Or(linkedVersion, r.Version)
	return r
})

// archiveVersion returns the pseudo-version of an exported tree, or "" for any other.
func archiveVersion(exported string) string {
	var seconds int64
	var commit string
	if _, err := fmt.Sscanf(exported, "%d %s", &seconds, &commit); err != nil {
		return ""
	}
	return "v0.0.0-" + time.Unix(seconds, 0).UTC().Format("20060102150405") + "-" + commit
}

var pseudoVersion = regexp.MustCompile(`^(.*[-.](\d{14}))-([0-9a-f]{12,})$`)

func releaseOf(module, commit string) Release {
	r := Release{Commit: commit}
	r.Version, r.Modified = strings.CutSuffix(cmp.Or(module, nextRelease+"-0"), "+dirty")
	m := pseudoVersion.FindStringSubmatch(r.Version)
	if m == nil {
		return r
	}
	r.Version, r.Commit = nextRelease+"-0."+m[2], cmp.Or(commit, m[3])
	// Go derives its pseudo-version from the latest tag. That counts if it is higher, as after v0.12.0-rc.1.
	if tagged, err := semver.ParseSemantic(m[1]); err == nil && tagged.GreaterThan(semver.MustParseSemantic(r.Version)) {
		r.Version = m[1]
	}
	return r
}

// String is a semantic version with the commit as build metadata: v0.3.0+1a2b3c4.
func (r Release) String() string {
	text := strings.TrimSuffix(fmt.Sprintf("%s+%.7s", r.Version, r.Commit), "+")
	if r.Modified {
		text += ".dirty"
	}
	return text
}

// Kubernetes is the release as Kubernetes clients see it. Shepherd's version is build metadata,
// which version constraints ignore: v1.38.0+shepherd.0.3.0.1a2b3c4.
func (r Release) Kubernetes() version.Info {
	info := version.Info{
		Major: "1", Minor: "38", GitVersion: "v1.38.0+shepherd." + strings.ReplaceAll(strings.TrimPrefix(r.String(), "v"), "+", "."),
		GitCommit: r.Commit, GitTreeState: "clean",
		GoVersion: runtime.Version(), Compiler: runtime.Compiler, Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
	if r.Modified {
		info.GitTreeState = "dirty"
	}
	return info
}

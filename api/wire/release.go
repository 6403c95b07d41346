package wire

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/version"
)

// Set by the Makefile: a version that overrides the tag, and the checkout's pseudo-version
// for git worktrees, in which Go records none.
var linkedVersion, linkedCheckout string

// Release identifies the source that a program was built from.
type Release struct {
	// Version is a tag such as v0.3.0. A commit after that tag has v0.3.1-0.TIME, which sorts
	// between the releases.
	Version string
	// Commit is empty if Go recorded none, as after `go install` of a tag.
	Commit string
	// Modified marks a build with uncommitted changes.
	Modified bool
}

// ThisRelease describes the running program. It needs no linker flags.
func ThisRelease() Release { return thisRelease() }

var thisRelease = sync.OnceValue(func() Release {
	module, commit := linkedCheckout, ""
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

var pseudoVersion = regexp.MustCompile(`^(.*[-.]\d{14})-([0-9a-f]{12,})$`)

func releaseOf(module, commit string) Release {
	r := Release{Commit: commit}
	r.Version, r.Modified = strings.CutSuffix(cmp.Or(module, "v0.0.0-unknown"), "+dirty")
	if m := pseudoVersion.FindStringSubmatch(r.Version); m != nil {
		// Commits before the first tag lead up to v0.1.0.
		r.Version, r.Commit = strings.Replace(m[1], "v0.0.0-", "v0.1.0-0.", 1), cmp.Or(commit, m[2])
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
// which version constraints ignore: v1.37.2+shepherd.0.3.0.1a2b3c4.
func (r Release) Kubernetes() version.Info {
	info := version.Info{
		Major: "1", Minor: "37", GitVersion: "v1.37.2+shepherd." + strings.ReplaceAll(strings.TrimPrefix(r.String(), "v"), "+", "."),
		GitCommit: r.Commit, GitTreeState: "clean",
		GoVersion: runtime.Version(), Compiler: runtime.Compiler, Platform: runtime.GOOS + "/" + runtime.GOARCH,
	}
	if r.Modified {
		info.GitTreeState = "dirty"
	}
	return info
}

// Package support refuses programs that are older than wire.LastRelease, with the same words in every command.
// It judges only programs: the data of every release is supported.
package support

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Unnumbered stands for the version of the first releases, which report none.
const Unnumbered = "a release without a version"

// UnknownPath explains a request for which the server has no handler.
const UnknownPath = "The server may run an earlier release, which lacks this feature. `sheepctl cluster status` shows the versions. " +
	"To upgrade from a release before " + wire.LastRelease + ", go through " + wire.LastRelease

// VersionIn reads the output of `shepherd version`. It returns "" for the output of another program.
func VersionIn(out string) string {
	words := strings.Fields(out)
	if len(words) < 2 || words[0] != "shepherd" {
		return ""
	}
	if strings.HasSuffix(words[1], "+shepherd") { // This is the version of Kubernetes.
		return Unnumbered
	}
	return words[1]
}

var inGitVersion = regexp.MustCompile(`\+shepherd\.(\d+\.\d+\.\d+(-0(\.\d{14})?)?)`)

// VersionInKubernetes reads the gitVersion that a server tells every client. The result lacks the commit.
func VersionInKubernetes(gitVersion string) string {
	match := inGitVersion.FindStringSubmatch(gitVersion)
	if match == nil {
		return Unnumbered
	}
	return "v" + match[1]
}

// CheckServer refuses a server that is too old. An empty version is too old.
func CheckServer(name, version string) error {
	if wire.Supported(version) {
		return nil
	}
	if version == "" {
		version = Unnumbered
	}
	return fmt.Errorf("server %s has %s, but this release needs %s or newer. "+
		"Go through %[3]s: use its sheepctl and its installers until all servers run %[3]s",
		name, version, wire.LastRelease)
}

// CheckMembers refuses a cluster with a server that is too old. It cannot judge one that has not responded.
func CheckMembers(members []wire.Member) error {
	for _, m := range members {
		hasResponded := m.Healthy || m.Version != ""
		if !hasResponded {
			continue
		}
		if err := CheckServer(m.Name, m.Version); err != nil {
			return err
		}
	}
	return nil
}

// CheckSource refuses to install a release that is too old.
func CheckSource(version string) error {
	if wire.Supported(version) {
		return nil
	}
	return fmt.Errorf("the programs to install are of %s, but this sheepctl installs only %s or newer. "+
		"Check --from, or go through %[2]s: its sheepctl installs the release before it", version, wire.LastRelease)
}

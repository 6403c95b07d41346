package executor

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// leastRestic is the release of Debian 12.
const leastRestic = "0.14.0"

// downloadRestic precedes the directory of an older package in PATH.
const downloadRestic = "curl -fLo /usr/local/bin/restic.bz2 " +
	"https://github.com/restic/restic/releases/download/v0.18.0/restic_0.18.0_linux_" + runtime.GOARCH + ".bz2" +
	" && bunzip2 -f /usr/local/bin/restic.bz2 && chmod 755 /usr/local/bin/restic"

// resticNotOffered is a problem that no retry solves. The command enables no repository unasked.
const resticNotOffered = "no enabled repository has it"

const enableEPEL = "  On Rocky Linux, AlmaLinux and CentOS Stream it is in EPEL. Run this there as root:\n" +
	"  dnf install epel-release && dnf install restic\n"

// dnfNoMatch finds the words of dnf 4 and dnf 5 for a package that no repository has.
var dnfNoMatch = regexp.MustCompile(`Unable to find a match|No match for argument`)

// ensureRestic returns a note that says why the machine has no usable restic, and how to get one.
func ensureRestic(c *remote.Call, dryRun bool) (note string, _ error) {
	problem := installRestic(c, dryRun)
	if problem == "" {
		return "", nil
	}
	note = fmt.Sprintf("volume backups need restic %s or newer, but %s; all else works without it.\n", leastRestic, problem)
	if problem == resticNotOffered {
		note += enableEPEL
	}
	return note + "  To install restic's own build, run this there as root; it needs curl and bzip2:\n  " + downloadRestic, nil
}

func installRestic(c *remote.Call, dryRun bool) (problem string) {
	if hasProgram("restic") {
		return resticProblem(output("restic", "version"))
	}
	if problem := resticPackageProblem(); problem != "" {
		return problem
	}
	if dryRun {
		say(c, "will install restic, for volume backups")
		return ""
	}
	say(c, "installing restic, for volume backups")
	log := installPackages(c, packages{debian: []string{"restic"}, others: []string{"restic"}, least: leastRestic})
	if hasProgram("restic") {
		return resticProblem(output("restic", "version"))
	}
	return cmp.Or(resticPackageProblem(), resticInstallProblem(log)) // apt may have had no lists before
}

// resticInstallProblem explains the output of an installation that has failed.
func resticInstallProblem(log string) string {
	if dnfNoMatch.MatchString(log) {
		return resticNotOffered
	}
	if strings.Contains(log, "dpkg was interrupted") { // as after a power cut
		return "an earlier run of dpkg was interrupted: run `dpkg --configure -a` there as root, and then `sheepctl cluster up`"
	}
	return fmt.Sprintf("it could not be installed (%s), which the next `sheepctl cluster up` retries", lastLine(log))
}

// resticPackageProblem is "" unless apt's package is known to be too old, as that of Ubuntu 22.04 is.
func resticPackageProblem() string {
	if offered := offeredByApt("restic"); older(offered, leastRestic) {
		return fmt.Sprintf("this distribution offers only %s, which was not installed", offered)
	}
	return ""
}

// resticProblem judges the result of `restic version`.
func resticProblem(output string, err error) string {
	words := strings.Fields(output)
	switch {
	case err != nil:
		return fmt.Sprintf("it does not run (%v)", err)
	case len(words) < 2 || words[0] != "restic":
		return fmt.Sprintf("`restic version` prints %q", strings.TrimSpace(output))
	case older(words[1], leastRestic):
		return "this machine has " + words[1]
	}
	return ""
}

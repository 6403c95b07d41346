package deploy

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// leastRestic is the release of Debian 12.
const leastRestic = "0.14.0"

// installPackages returns a script for packages by their names in Debian, and in other distributions. It
// limits only the download, because an interrupted installation would damage the package database.
func installPackages(debian, others string) string {
	return strings.NewReplacer("@DEBIAN@", debian, "@OTHERS@", others).Replace(installScript)
}

const installScript = `exec 2>&1 </dev/null; trap '' HUP PIPE
has() { command -v "$1" >/dev/null; }
if has apt-get; then
	export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
	apt="apt-get -qq -y --no-remove --no-install-recommends -o Acquire::Retries=0 -o Acquire::http::Timeout=10 -o DPkg::Lock::Timeout=30"
	timeout 90 $apt install --download-only @DEBIAN@ || { timeout 60 $apt update && timeout 90 $apt install --download-only @DEBIAN@; } && $apt install @DEBIAN@
elif has dnf; then timeout 150 dnf -q -y install --downloadonly @OTHERS@ && dnf -q -y install @OTHERS@
elif has zypper; then timeout 150 zypper -q -n install --download-only @OTHERS@ && zypper -q -n --no-refresh install @OTHERS@
elif has pacman; then timeout 150 pacman -Sw --noconfirm @OTHERS@ && pacman -S --noconfirm @OTHERS@
else echo "it has none of apt-get, dnf, zypper and pacman"
fi || true`

// ensureRestic installs the distribution's restic on the listed machines. A cluster works without it,
// so a failure is only a note.
func (r *run) ensureRestic(ctx context.Context) {
	hosts := hostsOf(r.services(listed))
	_ = each(hosts, func(h *host) error {
		if problem := h.ensureRestic(ctx); problem != "" && ctx.Err() == nil {
			h.say("note: volume backups need restic %s or newer, but %s. Install its package, or put the program into /usr/local/bin; all else works without it", leastRestic, problem)
		}
		return nil
	})
}

func (h *host) ensureRestic(ctx context.Context) (problem string) {
	const version = `if command -v restic >/dev/null; then restic version; fi`
	found, err := h.output(ctx, version)
	if err != nil || found != "" {
		return resticProblem(found, err)
	}
	if h.run.DryRun {
		h.say("will install restic, for volume backups")
		return ""
	}
	h.say("installing restic, for volume backups")
	log, err := h.output(ctx, installPackages("restic", "restic"))
	if err == nil {
		found, err = h.output(ctx, version)
	}
	if err != nil || found != "" {
		return resticProblem(found, err)
	}
	return fmt.Sprintf("it could not be installed (%s)", lastLine(log))
}

// lastLine returns the package manager's last words.
func lastLine(log string) string {
	lines := slices.Insert(strings.FieldsFunc(printable(log), func(r rune) bool { return r == '\n' }), 0, "the package manager did not finish in time")
	return lines[len(lines)-1]
}

// resticProblem judges the result of `restic version`.
func resticProblem(output string, err error) string {
	words := strings.Fields(output)
	switch {
	case err != nil:
		return fmt.Sprintf("it does not run (%v)", err)
	case len(words) < 2 || words[0] != "restic":
		return fmt.Sprintf("`restic version` prints %q", printable(output))
	case older(words[1], leastRestic):
		return "this machine has " + words[1]
	}
	return ""
}

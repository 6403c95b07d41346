package deploy

import (
	"context"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// stop ends a service for good. An agent's pods end too.
func (s *service) stop(ctx context.Context) error {
	h := s.host
	if h.bin == "" { // it has no units
		return nil
	}
	if s.running != "" {
		h.say("stopping %s %s", s.role, s.name())
	}
	if err := h.do(ctx, nil, `systemctl --quiet disable --now "$1"`, s.role.Unit()); err != nil {
		return err
	}
	if s.running = ""; s.role == layout.Server {
		return nil
	}
	_, err := h.output(ctx, `if [ -e "$2" ]; then "$1/shepherd" cleanup --config "$2"; fi`, h.bin, s.role.Config())
	return err
}

// identityFiles make a data directory that of a server or an agent. The one that says so is last,
// so a machine counts as joined until all are moved. Volumes, images and backups are not among them.
var identityFiles = map[layout.Role]string{
	layout.Server: "raft.db snapshots data.keys pki token admin.kubeconfig repairs.json used-at.json last-backup backup-target.json new-cluster notifications " + restoreMarker + " server.json",
	layout.Agent:  "agent",
}

// setAsideScript collects the files under a fixed name first, so that a second run completes the first.
const setAsideScript = `trap '' HUP PIPE
data=$1 role=$2 keep=$3; shift 3
cd "$data" 2>/dev/null || exit 0
if [ "$role" = server ] && [ -n "$(find /proc/[0-9]*/fd -lname "$(pwd -P)/raft.db" 2>/dev/null)" ]; then
	echo "a server that systemd did not start uses $data: stop it first" >&2; exit 1
fi
partial=set-aside/$role.partial
for f; do
	if [ -e "$f" ]; then (umask 077; mkdir -p "$partial"); mv --backup=numbered -T "$f" "$partial/$f"; fi
done
[ -d "$partial" ] || exit 0
if [ -e backup-passphrase ] && [ "$role" = server ]; then cp -p backup-passphrase "$partial"; fi
for f in /etc/shepherd/$role.*; do
	if [ -e "$f" ]; then cp -pL "$f" "$partial"; fi
done
aside=$(mktemp -u "set-aside/$role-$(date -u +%Y%m%d-%H%M%S)-XXX")
mv -T "$partial" "$aside"
rm -f /etc/shepherd/$role.yaml.rollback
[ "$keep" = keep ] || rm -f /etc/shepherd/$role.yaml /etc/shepherd/$role.yaml.* /etc/shepherd/$role.token
sync -f .
echo "the old $role's data is now in $data/$aside"`

// setAside makes a stopped service blank, and deletes nothing. Its configuration is copied too,
// and stays in force only with keepConfig.
func (s *service) setAside(ctx context.Context, keepConfig bool) error {
	keep := map[bool]string{true: "keep", false: "move"}[keepConfig]
	args := append([]string{s.dataDir(), string(s.role), keep}, strings.Fields(identityFiles[s.role])...)
	if err := s.host.do(ctx, nil, setAsideScript, args...); err != nil {
		return err
	}
	s.joined, s.damaged = membership{}, nil
	if !keepConfig {
		s.settings = layout.Settings{}
	}
	return nil
}

// dataDir is where the service has its data, or will have it.
func (s *service) dataDir() string {
	if len(s.settings) > 0 && s.hasData() {
		return s.settings.DataDir()
	}
	return merged(s.settings, s.kept, s.host.wanted[s.role]).DataDir()
}

func (s *service) hasData() bool { return s.member() || s.damaged != nil }

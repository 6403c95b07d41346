package lifecycle

import (
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestCommandsStartFromTheDescription has a dedicated server of the last release. Only aliases log in,
// and sshd forwards nothing.
//
//gate:release operations
func TestCommandsStartFromTheDescription(t *testing.T) {
	testenv.History(t, lastRelease)
	s := newSite(t, "a", "b", "c", "d")
	need(t, "previous")
	laptop, a := s.laptop, s.hosts["a"]
	for _, h := range s.hosts {
		h.ok("echo DisableForwarding yes >>/etc/ssh/sshd_config; kill -HUP $(systemctl show --value -p MainPID ssh)")
	}
	laptop.ok(`mv .ssh/id_ed25519 key; sed -i 's|^Host \(.\)|Host prod-\1\nUser admin\nIdentityFile ~/key|' .ssh/config
		printf '%s\n' 'servers: prod-a' 'workers: prod-b' 'worker-settings: {max-pods: 50}' \
			'host-settings: {prod-b: {node-labels: {disk: ssd}}}' >cluster.yaml`)
	laptop.ok(upWithFile + " --from /builds/previous/bin")
	const upgrade = "sheepctl cluster upgrade --no-encryption "
	laptop.ok(upgrade+"--backup old.backup", "prod-b: upgrading agent b", "upgraded to v9.0.0")

	const machines = "--servers prod-a --workers prod-b"
	running := a.unchanged(daemons)
	laptop.fails("sheepctl cluster restore old.backup --yes", "servers run on those of the backup", machines)
	running()
	laptop.ok(upgrade+"--backup new.backup --allow-downgrade --from /builds/previous/bin", "upgraded to v0.11.0")
	a.ok("systemctl stop shepherd-server")
	laptop.ok(upgrade, "upgrading stopped server a", "saved revision", "upgraded to v9.0.0")

	laptop.ok("sheepctl cluster up prod-a,prod-b --vip "+clusterVIP, "stays a server without pods", "1 server(s) and 1 node(s)")
	laptop.ok("sheepctl cluster up --workers prod-c", "settings of the other workers: max-pods\n", "2 node(s)")
	laptop.runWithVolume(s.hosts["b"])
	laptop.ok("sheepctl cluster reboot --dry-run", "cuts long connections to them: kube-system/shepherd-ingress")
	laptop.ok("sheepctl create pdb db --selector app=db --min-available 1")
	laptop.fails("sheepctl cluster reboot b", "PodDisruptionBudget default/db", "default/db-0", "No machine was changed")
	laptop.ok("sheepctl cluster replace c prod-d --yes", "draining node c", "prod-d has replaced c")
	laptop.ok("sheepctl get node d -o 'jsonpath={.status.capacity.pods} disk={.metadata.labels.disk}.'", "50 disk=.")

	const moved = "10.99.0.51"
	a.moveTo(moved)
	a.ok("systemctl restart shepherd-server")
	a.await("sheepctl cluster members | grep -F " + moved + ":9876")
}

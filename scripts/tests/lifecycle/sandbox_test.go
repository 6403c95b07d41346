package lifecycle

import "testing"

//gate:release operations
func TestPathsThatTheUnitHides(t *testing.T) {
	s := newSite(t, "a")
	a := s.hosts["a"]
	const shepherd, backups = "/builds/new/bin/shepherd ", " --mode server --bootstrap --backup-interval 1h --backup-no-encryption --backup-dir "
	a.ok("mount --make-rshared /") // systemd does that, except in a container
	a.ok("mkdir -p /srv /mnt/share; ln -s /home/admin /srv/link")
	blank := a.unchanged(installedFiles)
	a.fails(shepherd+"check"+backups+"/var/tmp", "failed", "PrivateTmp")
	a.fails(shepherd+"check --mode server --data-dir /tmp/data", "failed", "PrivateTmp")
	a.fails(shepherd+"install"+backups+"/srv/link", "failed", "ProtectHome", "not installed")
	s.laptop.fails("sheepctl cluster up --servers a --set audit-log=/var/tmp/audit", "PrivateTmp", "Nothing was installed")
	a.ok("echo 'nas:/ /mnt/share nfs nofail' >/etc/fstab")
	a.fails(shepherd+"install"+backups+"/mnt/share", "nothing is mounted on /mnt/share")
	blank()

	// A server that has such settings already starts, and says why they do not work.
	a.ok(shepherd+"install --mode server --bootstrap", "server a is ready")
	restart := func(dir, more string) {
		a.ok(`printf 'backup-interval: 1h\nbackup-no-encryption: true\nbackup-dir: ` + dir + `\n` + more + `' >/etc/shepherd/server.yaml; systemctl daemon-reload; systemctl restart shepherd-server`)
		a.await("sheepctl get --raw /readyz")
	}
	restart("/var/tmp", "audit-log: /home/admin/audit")
	a.fails("sheepctl doctor", "failed", "--audit-log /home/admin/audit: the unit's ProtectHome", "failed", "--backup-dir /var/tmp: the unit's PrivateTmp")
	a.ok("shepherd install --dry-run", "checks passed") // as before an upgrade

	// The share arrives after the start. ReadWritePaths makes even its bare mount point a mount.
	a.ok(`mkdir /etc/systemd/system/shepherd-server.service.d; printf '[Service]\nProtectHome=no\nReadWritePaths=/mnt/share\n' >/etc/systemd/system/shepherd-server.service.d/own.conf`)
	restart("/mnt/share", "audit-log: /home/admin/audit")
	a.fails("sheepctl doctor", "ok", "audit-log", "failed", "nothing is mounted on /mnt/share, which /etc/fstab lists")
	a.ok("shepherd check --mode server --config /etc/shepherd/server.yaml || true", "the unit leaves /home/admin/audit")
	a.ok(`test -z "$(ls /mnt/share)"; mount -t tmpfs none /mnt/share`)
	a.await("ls /mnt/share/*.backup && sheepctl doctor | grep '^ok .*the last scheduled backup'")
}

package lifecycle

import (
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// previousSheepctl is that of the last release.
const previousSheepctl = "/builds/previous/bin/sheepctl "

// TestUpgradeFromTheLastRelease upgrades a cluster that the last release has installed, and goes back. Meanwhile a
// site and a database are in use. No request may fail, no write may be lost, and no pod may restart.
func TestUpgradeFromTheLastRelease(t *testing.T) {
	testenv.History(t, lastRelease)
	s := newSite(t, "a", "b", "c")
	need(t, "previous", "databases.tar")
	laptop := s.laptop
	laptop.ok(fmt.Sprintf(`printf '%%s\n' 'machines: [a, b, c]' 'vip: %s' \
		'server-settings: {load-balancer-range: %s}' >cluster.yaml`, clusterVIP, databaseVIP))
	laptop.ok(previousSheepctl + "cluster up -f cluster.yaml --from /builds/previous/bin")
	manifest, err := os.ReadFile("testdata/connections.yaml")
	must(t, err)
	laptop.ok(previousSheepctl + "image import --all-nodes /builds/web.tar")
	laptop.ok(previousSheepctl + "image import --nodes b /builds/databases.tar")
	laptop.ok(previousSheepctl + "apply -f - <<'EOF'\n" + string(manifest) + "EOF")
	laptop.ok(previousSheepctl + "rollout status daemonset/web --timeout=3m")
	visitors := map[string]visitor{
		"HTTP": s.httpVisitor(false), "kept HTTP": s.httpVisitor(true),
		"WebSocket": s.webSocketVisitor(), "PostgreSQL": s.databaseWriter(),
	}
	samePods := s.samePods()
	checkWrites := s.write()

	const upgrade = "sheepctl cluster upgrade -f cluster.yaml --no-encryption "
	s.visit("the upgrade", visitors, func() {
		laptop.ok(upgrade+"--backup first.backup", "upgraded to v9.0.0")
	})
	samePods()
	laptop.ok(previousSheepctl+"cluster status; "+previousSheepctl+"get pods", "v9.0.0", "v9.0.0", "v9.0.0", "Running")

	s.visit("the way back", visitors, func() {
		laptop.ok(upgrade+"--backup second.backup --from /builds/previous/bin --allow-downgrade", "upgraded to v0.11.0")
	})
	samePods()
	checkWrites()
	laptop.ok(previousSheepctl+"cluster status; "+previousSheepctl+"get nodes -o wide",
		"v0.11.0", "v0.11.0", "v0.11.0", "shepherd://0.11.0", "shepherd://0.11.0", "shepherd://0.11.0")
	laptop.runPod("later", s.hosts["c"])()
}

// samePods returns a check that the API has the same containers, and that the machines have the same processes.
func (s *site) samePods() func() {
	const containers = `{range .items[*]}{.metadata.name} {.metadata.uid} {..restartCount} {..containerID}{"\n"}{end}`
	s.laptop.ok("sheepctl wait pods --all --for=condition=Ready --timeout=3m")
	checks := []func(){
		s.laptop.unchanged("sheepctl get pods -o jsonpath='" + containers + "'"),
		s.hosts["b"].unchanged("pgrep --oldest -x postgres"),
	}
	for _, h := range s.hosts {
		checks = append(checks, h.unchanged("pgrep -x web"))
	}
	return func() {
		for _, check := range checks {
			check()
		}
	}
}

// databaseWriter adds a row with each request, in one session with PostgreSQL, and expects all earlier ones.
func (s *site) databaseWriter() visitor {
	conn := s.connect(databaseVIP+":5432", loginToPostgres)
	_, err := queryPostgres(conn, "create table visits (id serial)")
	must(s.t, err)
	written := 0
	return func() error {
		if err := extend(conn); err != nil {
			return err
		}
		count, err := queryPostgres(conn, "insert into visits default values; select count(*) from visits")
		if err != nil {
			return err
		}
		written++
		if count != strconv.Itoa(written) {
			return fmt.Errorf("the table has %s rows after %d inserts", count, written)
		}
		return nil
	}
}

package lifecycle

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/tests/lifecycle/internal/year"
)

// team is the two operators of TestYear, with their cluster. Only the test's goroutine uses it.
type team struct {
	*site
	colleague *host
	bucket    *bucket
	log       *logbook

	// What the operators have asked for.
	members     []*member
	settings    settings
	releases    [2]string // the builds between which upgrades alternate; the first is the next
	schedule    string
	routeOpen   bool
	lastBackup  time.Time
	lastRestore time.Time
	// gaveUpRows says that the database's disk was taken back to a snapshot since the last repair.
	gaveUpRows bool
	revoked    map[string]string // by credential, a command that uses the former one
	serial     int               // makes names and secrets unique

	// The current step.
	habit       year.Habit
	overlapping bool // the accident before it is not repaired
	random      *rand.Rand
	desk        *host // the laptop in use
	warnings    []string
	damage      []damage

	transcript []string
	objections map[string]bool
}

// settings has one setting of the servers, and one of the agents.
type settings struct{ eventHours, maxPods int }

func newTeam(t *testing.T) *team {
	y := &team{
		site:       newSite(t, "store", "colleague"),
		settings:   settings{eventHours: 2, maxPods: 100},
		releases:   [2]string{"new", "next"},
		revoked:    map[string]string{},
		objections: map[string]bool{},
	}
	if *yearOld {
		y.releases = [2]string{"previous-again", "previous"}
	}
	need(t, "databases.tar", "helm4", "previous")
	y.bucket = y.withBucket()
	y.desk = y.laptop
	y.colleague = y.hosts["colleague"]
	y.log = newLogbook(y.site)
	for _, laptop := range y.laptops() {
		must(t, os.CopyFS(laptop.path("/root"), os.DirFS("testdata/year")))
		laptop.ok(`ln -s /builds/helm4 /usr/bin/helm; sed s/APP/shop/ web.yaml >shop/templates/web.yaml
			for name in blog chat portal shop vault vault.staff; do echo ` + clusterVIP + ` $name.internal; done >>/etc/hosts`)
	}
	return y
}

// install sets everything up with the previous release.
func (y *team) install() {
	for i := range 3 {
		m := y.buyMachine()
		m.server = true
		m.database = i == 1
		y.members = append(y.members, m)
	}
	y.useRelease("previous")
	y.must(`printf '%%s\n' 'machines: [m1, m2, m3]' 'vip: %s' 'worker-settings: {max-pods: %d}' `+
		`'server-settings: {load-balancer-range: %s, event-ttl: %dh}' >cluster.yaml`,
		clusterVIP, y.settings.maxPods, databaseVIP, y.settings.eventHours)
	y.must(upWithFile)
	y.must("sheepctl label node m2 disk=ssd")
	y.must("sheepctl image import --all-nodes /builds/web.tar")
	y.must("sheepctl image import --all-nodes /builds/databases.tar")
	y.must("for app in blog chat portal vault; do sed s/APP/$app/ web.yaml; done | sheepctl apply -f - -f others.yaml")
	y.must("sheepctl rollout status deployment")
	// A move would cut the connection at a time that no plan can name.
	y.must(`sheepctl patch deployment chat -p '{"spec":{"template":{"metadata":{"annotations":{%s}}}}}'`,
		`"shepherd.io/rebalance":"false"`)
	y.must("sheepctl scale deployment blog --replicas 2")
	y.must("helm install shop ./shop -n shop --create-namespace --wait")
	y.must("sheepctl publish blog blog.internal")
	y.must("sheepctl publish chat chat.internal --no-tls")
	y.must("echo %s | sheepctl publish vault vault.internal --basic-auth visitor", visitorPassword)
	y.must("echo password-0 >password; " + publishPassword)
	authority := y.must(`sheepctl get secret blog.internal-tls -o 'jsonpath={.data.ca\.crt}' | base64 -d`)
	y.must("sheepctl access grant developer")
	y.must("sheepctl notify add %s", y.log.listen())
	y.must("sheepctl backup passphrase backup.pass")
	y.share(".kube", "s3.keys", "backup.pass", "password", "developer.kubeconfig")
	await(y.t, y.settled)
	y.log.startVisitors(authority)
	y.lastBackup = time.Now()
	y.must("%s", scheduleBackups+y.bucket.flags())
	y.schedule = y.readSchedule()
}

const (
	scheduleBackups = "sheepctl backup schedule --volumes --to s3://backups/prod"
	publishPassword = "sheepctl publish vault vault.internal --basic-auth editor <password"
)

func (y *team) laptops() []*host { return []*host{y.laptop, y.colleague} }

func (y *team) otherLaptop() *host {
	if y.desk == y.laptop {
		return y.colleague
	}
	return y.laptop
}

// share copies files from the laptop in use to the other one.
func (y *team) share(names ...string) {
	list := strings.Join(names, " ")
	y.note("copy %s to %s", list, y.otherLaptop().Name)
	copyHome(y.desk, y.otherLaptop(), list)
}

func copyHome(from, to *host, names string) {
	to.ok("echo " + from.ok("tar -c "+names+" | base64 -w0") + " | base64 -d | tar -x")
}

func (y *team) useRelease(name string) {
	need(y.t, name)
	y.note("both laptops get the sheepctl of the build %q", name)
	for _, laptop := range y.laptops() {
		laptop.ok(fmt.Sprintf("ln -sf /builds/%s/bin/sheepctl /usr/bin/", name))
	}
}

func (y *team) nextSerial() int {
	y.serial++
	return y.serial
}

func (y *team) oneOf(choices ...string) string { return choices[y.random.IntN(len(choices))] }

func (y *team) upTo(limit time.Duration) time.Duration {
	return time.Duration(1+y.random.Int64N(limit.Milliseconds())) * time.Millisecond
}

package lifecycle

import (
	"fmt"
	"time"

	"github.com/shepherd-project/shepherd/scripts/tests/lifecycle/internal/year"
)

// routines begin with the first step of every seed, which leaves the previous release.
var routines = []action{
	{year.Kind{Name: "upgrade"}, (*team).upgrade},
	{year.Kind{Name: "deploy"}, (*team).deploy},
	{year.Kind{Name: "scale"}, (*team).scale},
	{year.Kind{Name: "route"}, (*team).toggleRoute},
	{year.Kind{Name: "backup"}, (*team).backUp},
	{year.Kind{Name: "reboot"}, (*team).reboot},
	{year.Kind{Name: "add", Workers: 1}, (*team).addWorker},
	{year.Kind{Name: "remove", Workers: -1}, (*team).removeWorker},
	{year.Kind{Name: "replace"}, (*team).replaceMachine},
	{year.Kind{Name: "setting"}, (*team).changeSetting},
	{year.Kind{Name: "drill"}, (*team).drill},
	{year.Kind{Name: "rotate-admin"}, (*team).rotateAdmin},
	{year.Kind{Name: "rotate-key"}, func(y *team) { y.perform(instant, "sheepctl cluster rotate-key") }},
	{year.Kind{Name: "rotate-token"}, func(y *team) { y.perform(instant, "sheepctl cluster rotate-token") }},
	{year.Kind{Name: "rotate-grant"}, (*team).rotateGrant},
	{year.Kind{Name: "rotate-password"}, (*team).rotatePassword},
	{year.Kind{Name: "rotate-certificate"}, (*team).rotateCertificate},
	{year.Kind{Name: "rotate-passphrase"}, (*team).rotatePassphrase},
	{year.Kind{Name: "rotate-s3-key"}, (*team).rotateS3Key},
}

// instant is the usual duration of a command that makes a few requests.
const instant = 200 * time.Millisecond

const upgradeFlags = " --passphrase-file backup.pass --allow-downgrade"

func (y *team) upgrade() {
	y.useRelease(y.releases[0])
	y.releases = [2]string{y.releases[1], y.releases[0]}
	y.perform(30*time.Second, "sheepctl cluster upgrade"+upgradeFlags)
}

func (y *team) deploy() {
	app := y.oneOf("shop", "shop", "blog", "portal", "vault")
	if app == "shop" {
		y.perform(0, "helm upgrade shop ./shop -n shop --wait")
		return
	}
	y.perform(instant, fmt.Sprintf("sheepctl set env deployment/%s RELEASE=%d", app, y.nextSerial()))
	y.perform(0, "sheepctl rollout status deployment/"+app)
}

func (y *team) scale() {
	app := y.oneOf("blog", "portal", "vault")
	y.perform(instant, fmt.Sprintf("sheepctl scale deployment/%s --replicas %d", app, 1+y.random.IntN(3)))
}

func (y *team) toggleRoute() {
	y.routeOpen = !y.routeOpen
	if y.routeOpen {
		y.perform(instant, "sheepctl apply -f open.yaml")
	} else {
		y.perform(instant, "sheepctl delete -f open.yaml --ignore-not-found")
	}
}

func (y *team) backUp() {
	y.lastBackup = time.Now()
	y.perform(6*time.Second, "sheepctl backup now")
}

func (y *team) reboot() {
	name := y.pick(anyMember).Name
	y.perform(20*time.Second, "sheepctl cluster reboot --yes "+y.oneOf(name, name, name, ""))
}

func (y *team) addWorker() {
	m := y.buyMachine()
	y.members = append(y.members, m)
	y.perform(6*time.Second, "sheepctl cluster up --workers "+m.Name)
}

func (y *team) removeWorker() {
	m := y.pick(func(m *member) bool { return !m.server })
	if m == nil {
		y.t.Fatal("the steps remove a worker before they add one")
	}
	y.perform(6*time.Second, "sheepctl cluster remove --yes "+m.Name)
	y.discard(m)
}

func (y *team) replaceMachine() {
	old := y.pick(anyMember)
	successor := y.buyMachine()
	y.perform(25*time.Second, fmt.Sprintf("sheepctl cluster replace %s %s --yes", old.Name, successor.Name))
	y.succeed(old, successor)
}

func (y *team) changeSetting() {
	if y.random.IntN(2) == 0 {
		y.settings.eventHours++
	} else {
		y.settings.maxPods++
	}
	y.writeClusterFile()
	y.perform(12*time.Second, upWithFile)
}

// writeClusterFile gets the current file, and asks for the team's settings on all machines.
func (y *team) writeClusterFile() {
	y.must(`sheepctl cluster describe >cluster.yaml; sed -Ei 's/(max-pods: "?)[0-9]+/\1%d/; s/(event-ttl: "?)[0-9]+/\1%d/' cluster.yaml`,
		y.settings.maxPods, y.settings.eventHours)
	y.share("cluster.yaml")
	for _, m := range y.members {
		m.settings = y.settings
	}
}

func (y *team) drill() {
	fault := y.oneOf("transfer", "kill", "kill", "hang", "isolate", "cut-link", "stall-disk", "unplug", "freeze")
	line := "sheepctl drill --fault " + fault
	if fault == "unplug" || fault == "freeze" { // the loss of a machine is the plan
		victim := y.pick(anyMember)
		y.happen(year.Accident{Machine: victim.Name})
		line += " --node " + victim.Name
	}
	if y.habit == year.Interrupted || y.habit == year.HandedOver {
		// The fault outlasts Ctrl-C, and the next drill is refused until it has ended.
		y.must("timeout -s INT %g %s || [ $? = 124 ]", y.upTo(8*time.Second).Seconds(), line)
		y.pause(15 * time.Second)
		return
	}
	y.perform(0, line)
}

func (y *team) rotateAdmin() {
	y.must("cp .kube/config former-admin")
	y.share("former-admin")
	if y.habit == year.HandedOver { // the first attempt may have revoked the colleague's copy
		y.habit = year.Interrupted
	}
	y.perform(2*instant, "sheepctl cluster rotate-admin")
	y.revoked["the former administrator's kubeconfig"] = "sheepctl --kubeconfig former-admin get secrets"
	y.desk = y.otherLaptop()
	server := y.pick(func(m *member) bool { return m.server })
	y.must("ssh %s cat /var/lib/shepherd/admin.kubeconfig >.kube/config", server.Name)
}

func (y *team) rotateGrant() {
	y.must("sheepctl --kubeconfig developer.kubeconfig get deployment blog; mv developer.kubeconfig former-developer")
	y.must("sheepctl access revoke developer; sheepctl access grant developer")
	y.share("developer.kubeconfig", "former-developer")
	y.revoked["a revoked grant"] = "sheepctl --kubeconfig former-developer get pods"
}

func (y *team) rotatePassword() {
	const visit = "curl -sSfk --max-time 5 https://vault.internal -u editor:"
	y.must("mv password former-password; echo password-%d >password", y.nextSerial())
	y.share("password", "former-password")
	y.perform(2*instant, publishPassword)
	y.must(visit + "$(cat password)")
	y.revoked["a former password"] = visit + "$(cat former-password)"
}

func (y *team) rotateCertificate() {
	y.perform(instant, "sheepctl delete secret blog.internal-tls --ignore-not-found")
}

func (y *team) rotatePassphrase() {
	y.must("echo 'the long passphrase number %d' >backup.pass", y.nextSerial())
	y.share("backup.pass")
	y.perform(6*time.Second, "sheepctl backup schedule --yes --passphrase-file backup.pass")
}

// rotateS3Key begins with the provider, who withdraws the former key.
func (y *team) rotateS3Key() {
	key := fmt.Sprint("key-", y.nextSerial())
	y.note("the S3 server now accepts only the access key %s", key)
	y.bucket.replaceKey(key)
	y.must(`sed -i 's/key_id=.*/key_id=%s/' s3.keys`, key)
	y.share("s3.keys")
	y.perform(6*time.Second, scheduleBackups+y.bucket.flags())
}

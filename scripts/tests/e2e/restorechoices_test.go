package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// ledgerSet makes its own claim, data-db-0.
const ledgerSet = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: ` + toolsRef + `, args: [cat], stdin: true, volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}
`

// ledgerApp is a namespace with ledgerSet.
type ledgerApp struct {
	*shop
	restore string // the command
}

func newLedgerApp(t *testing.T, c *testCluster, namespace string) ledgerApp {
	d := ledgerApp{&shop{clientProgram: emptySpace(t, c, namespace), t: t, c: c}, "backup restore-namespace " + namespace}
	d.apply(t, ledgerSet)
	return d
}

func (d ledgerApp) awaitPod() {
	d.t.Helper()
	d.await("get pod db-0", "1/1")
}

func (d ledgerApp) write(rows string) {
	d.t.Helper()
	d.awaitPod()
	d.expect(0, "exec db-0 -- /tools write /data/file "+rows)
}

func (d ledgerApp) want(rows string) {
	d.t.Helper()
	d.awaitPod()
	d.expect(0, "exec db-0 -- /tools show /data/file", rows)
}

func (d ledgerApp) deleteSet() { d.erase("statefulset/db pvc/data-db-0") }

// advice returns the first group of a pattern in a command's output.
func (d ledgerApp) advice(out, pattern string) string {
	d.t.Helper()
	m := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if m == nil {
		d.t.Fatalf("want %q", pattern)
	}
	return m[1]
}

// TestRestoreBringsWhatWasMeant has the cases in which a restore could succeed with other data than the user wants.
//
//gate:release data
func TestRestoreBringsWhatWasMeant(t *testing.T) {
	testenv.Long(t)
	bin := t.TempDir()
	broken := filepath.Join(bin, "broken")
	script := fmt.Sprintf("#!/bin/sh\ncase \"$*\" in *' restore '*) if [ -e %s ]; then echo permission denied >&2; exit 1; fi; esac\n"+
		"exec %s \"$@\"\n", broken, testenv.Program(t, "restic-recent"))
	if err := os.WriteFile(filepath.Join(bin, "restic"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	c := newClusterOn(t, machines.DualStack, 1, dualStackConfig)
	target, pass := filepath.Join(c.dir, "target"), filepath.Join(c.dir, "pass")
	if err := os.Mkdir(target, 0o700); err != nil {
		t.Fatal(err)
	}
	c.sheepctl(t).run(t, "backup", "passphrase", pass)
	c.sheepctl(t).run(t, "backup", "schedule", "--volumes", "--to", target, "--passphrase-file", pass)

	t.Run("verify", func(t *testing.T) { verifyNoticesFailingRestores(newLedgerApp(t, c, "verify"), broken) })
	t.Run("second repository", func(t *testing.T) { restoreSecondRepository(newLedgerApp(t, c, "full"), target) })
	t.Run("accepted volume", func(t *testing.T) { restoreAfterAnAcceptedVolume(newLedgerApp(t, c, "accepted")) })
	t.Run("abandoned restore", func(t *testing.T) { restoreAfterAnAbandonedOne(newLedgerApp(t, c, "abandoned")) })
	t.Run("only", func(t *testing.T) { restoreOnlyTheSet(newLedgerApp(t, c, "only")) })
	t.Run("addresses", func(t *testing.T) {
		restoreAddresses(&shop{clientProgram: emptySpace(t, c, "ports"), t: t, c: c})
	})
}

func verifyNoticesFailingRestores(d ledgerApp, broken string) {
	d.write("rows")
	if err := os.WriteFile(broken, nil, 0o600); err != nil {
		d.t.Fatal(err)
	}
	d.expect(0, "backup now", "saved claim verify/data-db-0", "the trial restore of claim verify/data-db-0 failed")
	d.expect(1, "backup verify", "verify/data-db-0: FAILED", "permission denied")
	d.await("doctor", "the trial restore of its backup fails")
	if err := os.Remove(broken); err != nil {
		d.t.Fatal(err)
	}
	d.expect(0, "backup now")
	d.expect(0, "backup verify", "The backup can be restored")
}

// restoreSecondRepository has a catalog without UIDs, as v0.5.0 wrote it.
func restoreSecondRepository(d ledgerApp, target string) {
	forgetUIDs := func() {
		owners, err := filepath.Glob(filepath.Join(target, "volumes/catalog/*/full/data-db-0/owner_*"))
		if err != nil || len(owners) != 2 {
			d.t.Fatalf("want two repositories: %v, %v", owners, err)
		}
		for _, file := range owners {
			if err := os.Remove(file); err != nil {
				d.t.Fatal(err)
			}
		}
	}
	d.write("older")
	d.expect(0, "backup now")
	d.write("newer")
	d.expect(0, "backup now --full")
	d.erase("namespace full")
	forgetUIDs()
	d.expect(1, "backup restore-volume full/data-db-0", "--uid", "may be the same claim")
	// The objects were saved beside the volume. If that came first, they prove whose backup it is.
	out, code := d.try(d.t, "", strings.Fields(d.restore)...)
	d.t.Log(out)
	if code != 0 {
		d.expect(0, d.restore+" --dry-run "+d.advice(out, `for that, give (--at \S+)`), "create  persistentvolumeclaim/data-db-0")
		d.expect(0, d.restore+" "+d.advice(out, `newest ones anyway, give (--at \S+)`))
	}
	d.want("newer")
}

func restoreAfterAnAcceptedVolume(d ledgerApp) {
	optedOut := strings.Replace(dataClaim, "name: data", `name: data, annotations: {shepherd.io/backup: "false"}`, 1)
	d.apply(d.t, optedOut+claimPod("cache"))
	d.expect(0, "wait --for=condition=Ready pod/cache --timeout=300s")
	d.write("older")
	d.expect(0, "backup now")
	d.erase("namespace accepted")
	d.expect(1, d.restore, "sheepctl volume accept accepted/data")
	d.await("get events", "the data is not on this node")
	d.expect(0, "volume accept accepted/data --yes")

	d.write("newer")
	d.expect(0, "backup now")
	d.deleteSet()
	d.expect(0, d.restore, "persistentvolumeclaim/data-db-0 has its data")
	d.want("newer")
}

const taskDefinition = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: imports.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Import, plural: imports}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
`

const importTasks = `apiVersion: example.com/v1
kind: Import
metadata: {name: done}
status: {phase: Completed}
---
apiVersion: example.com/v1
kind: Import
metadata: {name: unusual}
spec: {file: first}
status: {rows: 100}
`

func (d ledgerApp) defineTasks() {
	d.apply(d.t, taskDefinition)
	d.expect(0, "wait --for=condition=Established crd/imports.example.com")
	d.apply(d.t, importTasks)
}

// restoreAfterAnAbandonedOne fails for a kind that the operator no longer wants, and is not repeated.
func restoreAfterAnAbandonedOne(d ledgerApp) {
	d.defineTasks()
	d.write("older")
	d.expect(0, "backup now")
	d.erase("namespace/abandoned crd/imports.example.com")
	d.expect(1, d.restore, "install its CustomResourceDefinition")

	d.write("newer")
	d.expect(0, "backup now")
	d.expect(1, d.restore+" --dry-run", "Continuing")
	d.expect(1, d.restore+" --overwrite", "was not completed", "Nothing was changed")
	d.deleteSet()
	d.expect(0, "backup now")
	out := d.expect(1, d.restore, "was not completed", "Nothing was changed")
	d.expect(0, d.advice(out, `the later state, of \S+ sheepctl (.*)`))
	d.want("newer")
	d.expect(0, "get namespace abandoned -o jsonpath=({.metadata.annotations.shepherd\\.io/restoring})", "()")
}

func restoreOnlyTheSet(d ledgerApp) {
	d.defineTasks()
	d.write("rows")
	d.expect(0, "backup now")
	d.expect(0, `patch import unusual --type=merge -p {"spec":{"file":"second"}}`)
	d.expect(0, d.restore+" --only import/unusual --overwrite")
	d.expect(0, "get import unusual -o jsonpath={.spec.file},{.status.rows}", "first,100")

	d.erase("namespace only")
	d.expect(0, d.restore+" --only statefulset/db -o yaml", "statefulset/db needs persistentvolumeclaim/data-db-0")
	d.expect(0, d.restore+" --only statefulset/db", "persistentvolumeclaim/data-db-0 has its data")
	d.want("rows")
	d.expect(0, d.restore, "import/done: it may have done its work", "may repeat work that was done: imports.example.com")
	d.expect(1, "get import done", "not found")
	d.expect(0, "get import unusual")
}

const addressedService = `apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: NodePort
  ipFamilyPolicy: RequireDualStack
  ports:
  - {name: http, port: 80, nodePort: 30080}
  - {name: https, port: 443, nodePort: 30443}
  - {name: quic, port: 443, protocol: UDP, nodePort: 30443}
`

func restoreAddresses(s *shop) {
	const restore = "backup restore-namespace ports"
	// addresses returns both cluster IPs, and the three node ports.
	addresses := func() []string {
		return strings.Fields(s.run(s.t, "get", "service", "web", "-o", "jsonpath={.spec.clusterIPs[*]} {.spec.ports[*].nodePort}"))
	}
	s.apply(s.t, addressedService)
	saved := addresses()
	wantChanged := func(changed ...bool) {
		s.t.Helper()
		now := addresses()
		for i := range changed {
			if (now[i] != saved[i]) != changed[i] || now[3] != now[4] {
				s.t.Fatalf("the addresses are %s, and were %s; want these changed: %v", now, saved, changed)
			}
		}
	}
	takeOver := func(fields string) {
		s.expect(0, "delete service web other --ignore-not-found")
		s.apply(s.t, "{apiVersion: v1, kind: Service, metadata: {name: other}, spec: {type: NodePort, "+fields+"}}")
	}
	s.expect(0, "backup now")

	takeOver("ports: [{port: 1, nodePort: 30443}]")
	s.expect(0, restore, "its node port 30443 changes, because service ports/other has it", "its node port 30443 is not available")
	wantChanged(false, false, false, true, true)
	s.expect(0, "label service web changed=yes")
	s.expect(0, restore+" --overwrite", "overwrite  service/web")
	wantChanged(false, false, false, true, true)

	takeOver(fmt.Sprintf("clusterIP: %q, ports: [{port: 1, nodePort: 30001}]", saved[0]))
	s.expect(0, restore, "its cluster IP "+saved[0]+" is not available")
	wantChanged(true, false, false, false, false)

	takeOver(fmt.Sprintf("clusterIP: %q, ports: [{port: 1, nodePort: 30080}]", saved[1]))
	s.expect(0, restore)
	wantChanged(false, true, true, false, false)
}

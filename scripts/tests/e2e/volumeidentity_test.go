package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const labelPolicy = `apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: team}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [persistentvolumes]}]
  validations: [{expression: "has(object.metadata.labels) && 'team' in object.metadata.labels"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: team}
spec: {policyName: team, validationActions: [Deny]}
`

// TestVolumeStartsUnderAPolicy reboots a node whose volume lacks a label that a later policy demands.
func TestVolumeStartsUnderAPolicy(t *testing.T) {
	m := newVolumeMachine(t, ownCluster(t, 1))
	m.write("1 rows")
	m.p.apply(t, labelPolicy)
	awaitOutput(t, m.p, "annotate pv --all note=a --dry-run=server", "denied")
	m.reboot("true")
	m.wantRows("1 rows")
}

// TestVolumeIsCopiedBackWithRsync replaces the volumes' disk by an empty one, and fills that under a running agent.
//
//gate:release data
func TestVolumeIsCopiedBackWithRsync(t *testing.T) {
	testenv.Long(t)
	rsync := fmt.Sprintf("LD_LIBRARY_PATH=%[1]s/lib %[1]s/rsync -a ", testenv.Fetched(t, "rsync"))
	m := newVolumeMachine(t, ownCluster(t, 1))
	m.write("100 rows")
	m.stopAgent(syscall.SIGPWR)
	m.reboot("mv data/local-volumes old; mkdir data/local-volumes")
	m.wantWait("its disk may not be mounted")

	// This is an rsync that has dated the volume's directory, and not yet reached the file.
	onWorker(t, m.w, rsync+"--exclude file old/ data/local-volumes")
	accept := m.wantWait("has not seen it finish. When the copy is complete, run `sheepctl (.*?)`")[1]
	onWorker(t, m.w, rsync+"old/ data/local-volumes")
	m.p.run(t, strings.Fields(accept)...)
	m.wantRows("100 rows")
}

// TestDiskOfAMachineReturnsToASnapshot has the whole data directory on one disk, so the node's notes go back too.
//
//gate:release data
func TestDiskOfAMachineReturnsToASnapshot(t *testing.T) {
	testenv.Programs(t, "mkfs.ext4", "fsfreeze")
	c := ownCluster(t, 1)
	w := c.workers[0]
	boot := func(script string) {
		t.Helper()
		noError(t, w.PowerOff())
		noError(t, powerOnWith(w, script))
	}
	boot("truncate -s 1G disk.img; mkfs.ext4 -q -d data disk.img; mount -o loop disk.img data; chmod 700 data")
	m := newVolumeMachine(t, c)
	const swap = "mv disk.img other; mv snapshot.img disk.img; mv other snapshot.img; mount -o loop disk.img data"
	// wantRefusal has the agent judge the volume again, because the cluster may have an earlier refusal.
	wantRefusal := func() {
		t.Helper()
		m.p.run(t, "annotate", "pv", "--all", "--overwrite", "shepherd.io/volume-problem=not judged yet")
		m.wantWait("has returned to an earlier state")
	}
	stops := []func(){
		func() { m.stopAgent(syscall.SIGTERM); m.cleanup() },
		func() { m.stopAgent(syscall.SIGPWR) },
	}

	for i, stop := range stops {
		m.write("100 rows")
		onWorker(t, w, `rm -f snapshot.img; fsfreeze -f data; trap 'fsfreeze -u data' EXIT; cp disk.img snapshot.img`)
		rows := fmt.Sprint(1000+i, " rows")
		m.write(rows)
		stop()
		boot(swap)
		wantRefusal()

		stop() // it must not seal the snapshot
		boot("mount -o loop disk.img data")
		wantRefusal()

		boot(swap)
		m.wantRows(rows)
	}

	// The machine dies, and its disk comes back with another serial number.
	boot("mv disk.img adapter.img; mount -o loop adapter.img data")
	accept := m.wantWait("only its disk's serial number differs.*?run `sheepctl (.*?)`")[1]
	m.p.run(t, strings.Fields(accept)...)
	m.wantRows("1001 rows")
}

// TestVolumeThroughRollbacksAndUpgrades lets today's agent and that of the last release take a volume from each other.
//
//gate:release data: it builds that release
func TestVolumeThroughRollbacksAndUpgrades(t *testing.T) {
	earlier := lastReleaseDir(t)
	m := newVolumeMachine(t, ownCluster(t, 1))
	programs := []string{filepath.Join(earlier, "shepherd"), m.w.Daemon.Path}

	count := 0
	for _, change := range []func(){
		func() { // the pod keeps running, until the other agent's power fails
			m.stopAgent(syscall.SIGTERM)
			noError(t, m.w.Daemon.Start())
			m.p.run(t, "annotate", "pv", "--all", "--overwrite", "shepherd.io/volume-state=Unchecked")
			awaitOutput(t, m.p, "get pv -o yaml", "volume-state: Created")
			m.reboot("true")
		},
		func() {
			m.stopAgent(syscall.SIGPWR)
			m.reboot("true")
		},
		func() { // one release seals the volume, and the other one admits its copy
			m.stopAgent(syscall.SIGPWR)
			m.reboot("mv data/local-volumes old; cp -a old data/local-volumes; rm -r old")
		},
	} {
		for _, next := range programs {
			count++
			rows := fmt.Sprint(count, " rows")
			m.write(rows)
			m.w.Daemon.Path = next
			change()
			m.wantRows(rows)
		}
	}
}

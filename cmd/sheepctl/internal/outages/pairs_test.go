//go:build linux

package outages

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/agent/simnode"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/fsm"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// dataOperation is something that an operator does to a claim, or to the node that has it.
type dataOperation struct {
	name string
	// run returns a refusal or a failure. It checks itself what a success promises.
	run func(*operator) error
	// needsBackups makes the cell begin with a schedule and a backup.
	needsBackups bool
	// stopsPod says that it counts as in flight once the claim's pod is down. Any other does after a moment.
	stopsPod bool
	// stopsAll says that the operator stops pods without regard to a majority.
	stopsAll bool
	// erases may destroy acknowledged rows. givesUp chooses older data or none, even if newer data exists.
	erases, givesUp bool
	// keepsMajority says that it needs no disruption budget for that.
	keepsMajority bool
	// needsLocal says that it refuses a replicated claim.
	needsLocal bool
}

var dataOperations = []dataOperation{
	{name: "scheduled backup", run: (*operator).awaitSchedule, needsBackups: true},
	{name: "backup now", run: (*operator).backUp, needsBackups: true},
	{name: "restore-volume", run: (*operator).restoreVolume, needsBackups: true, stopsAll: true, givesUp: true},
	{name: "restore-namespace", run: (*operator).restoreNamespace, needsBackups: true, stopsAll: true, erases: true},
	{name: "cluster restore", run: (*operator).restoreCluster, needsBackups: true, stopsAll: true},
	{name: "volume move", run: (*operator).move, stopsPod: true, keepsMajority: true, needsLocal: true},
	{name: "volume replicate", run: (*operator).replicate, stopsPod: true, keepsMajority: true, needsLocal: true},
	{name: "volume accept", run: (*operator).acceptCopy, stopsAll: true, needsLocal: true},
	{name: "cluster replace", run: (*operator).replace, stopsPod: true, keepsMajority: true},
	{name: "cluster remove", run: (*operator).remove, stopsPod: true, erases: true},
	{name: "cluster reboot", run: (*operator).reboot, stopsPod: true},
	{name: "cluster upgrade", run: (*operator).upgrade},
	{name: "drain", run: (*operator).drain, stopsPod: true},
	{name: "delete claim", run: (*operator).deleteClaim, stopsAll: true, givesUp: true},
	{name: "delete namespace", run: (*operator).deleteNamespace, stopsAll: true, erases: true},
}

// TestEveryPairOfDataOperations runs each operation after and during each, for a lone database and for three members.
// For members, the second operation acts on another one. In each cell:
//
//  1. a pod has the newest data that exists, unless the operator has given that up, or it waits with a finding;
//  2. an operation that succeeds has done what it says;
//  3. a majority of the members runs, no pod runs twice, and each operation ends.
//
//gate:release data
func TestEveryPairOfDataOperations(t *testing.T) {
	testenv.Long(t)
	testenv.Root(t)
	for _, first := range dataOperations {
		for _, second := range dataOperations {
			for _, when := range []string{"after", "during"} {
				for _, app := range applicationsOf(first, second, when) {
					t.Run(fmt.Sprintf("%s/%s/%s/%s", second.name, when, first.name, app), func(t *testing.T) {
						inLab(t, func(l *lab) {
							p := &dataPair{lab: l, first: first, second: second, replicas: 1, class: app}
							if app == members {
								p.replicas, p.class, p.retains = 3, "local", true
							}
							p.run(when == "during")
						})
					})
				}
			}
		}
	}
}

// members is the application with three local claims. Each other one is a lone database, and is named after its class.
const members = "members"

// applicationsOf leaves most cells of a lone database, with one operation after another, to
// TestSequencesOfDataOperations. Backups and restores keep theirs for a replicated claim.
func applicationsOf(first, second dataOperation, when string) []string {
	has := func(name string) bool { return first.name == name || second.name == name }
	switch {
	case when == "during", has("volume accept"):
		return []string{"local", members}
	case first.needsLocal, second.needsLocal, has("scheduled backup"):
	case first.needsBackups, second.needsBackups:
		return []string{replica.Class, members}
	}
	return []string{members}
}

func inLab(t *testing.T, test func(*lab)) {
	emptyPools()
	synctest.Test(t, func(t *testing.T) {
		l, stop := newLab(t)
		defer stop()
		test(l)
	})
}

const (
	dataNamespace = "data"
	// operationTimeout is --timeout. An operation that takes hangTime has none.
	operationTimeout = 40 * time.Second
	hangTime         = 12 * time.Minute
)

// dataPair is one cell.
type dataPair struct {
	*lab
	first, second dataOperation
	replicas      int
	rows          *rowStore
	site          *site
	// class is that of the claims, and retains gives their first volumes that reclaim policy.
	class   string
	retains bool
	// savedAt has the times of the backups of the objects, and chosenState the one that restores take.
	savedAt     []time.Time
	chosenState int
	// givenUp has the time in milliseconds up to which the operator has given up each pod's rows.
	givenUp [3]atomic.Int64
	// complained keeps a lasting fault from being reported at each write.
	complained sync.Once
}

func (p *dataPair) run(overlaps bool) {
	p.install()
	var running sync.WaitGroup
	var firstErr error
	running.Go(func() { firstErr = p.operate(p.first, 0) })
	switch {
	case !overlaps:
		running.Wait()
		if firstErr != nil {
			p.Errorf("%s fails by itself: %v", p.first.name, firstErr)
		}
		time.Sleep(5 * time.Second)
	case p.first.stopsPod:
		for i := 0; i < 400 && len(p.runningOn("db-0")) > 0; i++ {
			time.Sleep(50 * time.Millisecond)
		}
	default:
		time.Sleep(2500 * time.Millisecond)
	}
	_ = p.operate(p.second, min(1, p.replicas-1)) // a refusal is a good result
	running.Wait()
	p.judge()
}

func (p *dataPair) operate(what dataOperation, member int) error {
	ctx, cancel := context.WithTimeout(p.running, hangTime)
	defer cancel()
	err := what.run(&operator{dataPair: p, ctx: ctx, member: member})
	p.Logf("%s of db-%d: %v", what.name, member, err)
	if ctx.Err() != nil {
		p.Errorf("%s does not end", what.name)
	}
	if what.givesUp {
		p.givenUp[member].Store(time.Now().UnixMilli())
	}
	return err
}

func (p *dataPair) install() {
	p.rows = newRowStore(p.lab)
	p.storage = p.rows
	p.start(1)
	p.site = newSite(p.lab)
	o := &operator{dataPair: p, ctx: p.Context()}
	post := func(path, manifest string) {
		text, err := yaml.YAMLToJSON([]byte(manifest))
		p.must(err)
		p.must(o.call(http.MethodPost, path, json.RawMessage(text), nil))
	}
	time.Sleep(time.Second) // the members spread once all nodes are there
	post("/api/v1/namespaces", "metadata: {name: data}")
	post("/apis/apps/v1/namespaces/data/statefulsets", fmt.Sprintf(rowsDatabase, p.replicas, p.class))
	if p.replicas > 1 && !p.first.keepsMajority {
		post("/apis/policy/v1/namespaces/data/poddisruptionbudgets",
			"{metadata: {name: db}, spec: {maxUnavailable: 1, selector: {matchLabels: {app: db}}}}")
	}
	p.await("the database runs", func() bool { return len(p.runningOn("db-")) == p.replicas })
	if p.retains {
		for _, v := range p.persistentVolumes() {
			p.must(o.patch("/api/v1/persistentvolumes/"+v.Name, `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`))
		}
	}
	p.every(499*time.Millisecond, p.write)
	if p.first.needsBackups || p.second.needsBackups {
		p.must(o.beginBackups())
	}
	time.Sleep(2 * time.Second)
}

const rowsDatabase = `metadata: {name: db}
spec:
  replicas: %d
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      automountServiceAccountToken: false
      containers: [{name: db, image: "db:1", command: [serve], volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {storageClassName: %s, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}`

// stateOf reads the server's store, so it also works while that restarts. Each result may be nil.
func (p *dataPair) stateOf(pod string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
	view, decoder := p.server(p.firstServer()).Store().View(), resource.NewDecoder(0)
	claim, found, err := resource.Get[*corev1.PersistentVolumeClaim](
		decoder, view, "persistentvolumeclaims", dataNamespace, "data-"+pod)
	if p.check(err); !found {
		return nil, nil
	}
	volume, _, err := resource.Get[*corev1.PersistentVolume](decoder, view, "persistentvolumes", "", claim.Spec.VolumeName)
	p.check(err)
	return claim, volume
}

func (p *dataPair) write() {
	synctest.Wait() // no pod is halfway through its start or its end
	writers, mounts := map[string]bool{}, map[volumemove.Place]bool{}
	for _, m := range p.allMachines() {
		for _, process := range m.Processes() {
			place, isMounted := p.rows.placeOf(m, process)
			if !isMounted {
				continue
			}
			p.rows.write(process.Name, place, p.standingOf(m, process))
			writers[process.Name] = true
			if mounts[place] {
				p.complained.Do(func() { p.Errorf("%s runs twice on its volume", process.Name) })
			}
			mounts[place] = true
		}
	}
	if p.replicas > 1 && len(writers) < 2 && !p.first.stopsAll && !p.second.stopsAll {
		p.complained.Do(func() { p.Errorf("the majority is lost: only %v runs", writers) })
	}
}

// standingOf says whose rows a process writes.
func (p *dataPair) standingOf(m *machine, process simnode.Process) standing {
	if h := p.site.host(m.name); h != nil && h.rehearses.Load() {
		return rehearsed
	}
	known := p.server(p.firstServer()).Store().View().Get(fsm.Key{Resource: "pods", Namespace: dataNamespace, Name: process.Name})
	if known == nil || known.UID != process.UID || m.unplugged.Load() {
		return forgotten
	}
	return served
}

func (p *dataPair) judge() {
	time.Sleep(3 * time.Second)
	for member := range p.replicas {
		pod := fmt.Sprint("db-", member)
		runs := func() bool { return len(p.runningOn(pod)) == 1 }
		if !within(3*time.Minute, func() bool { return runs() || p.isExplained(pod) }) {
			objects := p.sheepctl("get", "pods,pvc,pv", "-A", "-owide")
			p.Fatalf("%s waits, and no finding says why\n%s%s", pod, objects, describeFindings(p.findings()))
		}
		if time.Sleep(time.Second); runs() {
			p.checkRows(member)
		}
	}
}

// isExplained reports whether a pod is deleted, waits for an earlier member, or has a finding about its data.
func (p *dataPair) isExplained(pod string) bool {
	sets, err := p.api.AppsV1().StatefulSets(dataNamespace).List(p.Context(), metav1.ListOptions{})
	if err != nil {
		return false
	}
	_, err = p.api.CoreV1().Pods(dataNamespace).Get(p.Context(), pod, metav1.GetOptions{})
	if len(sets.Items) == 0 || apierrors.IsNotFound(err) && pod != "db-0" && len(p.runningOn("db-")) < 2 {
		return true
	}
	_, volume := p.stateOf(pod)
	if volume == nil {
		return false
	}
	if m := p.machine(resource.NodeOfVolume(volume)); m != nil && !m.IsOn() {
		isDown := func(f findings.Finding) bool { return f.Subject == "node/"+m.name && f.Status == findings.Failed }
		isUnfinished := slices.ContainsFunc(p.findings(), isDown) // a replacement has stopped it, and has then refused
		return isUnfinished || p.first.erases || p.second.erases  // or the operator has removed it with its data
	}
	if replica.Is(volume) { // it may wait only if its files are gone
		isAbout := func(f findings.Finding) bool { return f.Check == "replicas" && strings.HasSuffix(f.Subject, pod) }
		isGone := len(p.rows.newestVolumes(pod)) == 0 || p.first.givesUp || p.second.givesUp
		return isGone && slices.ContainsFunc(p.findings(), isAbout)
	}
	newest := p.rows.newestVolumes(pod)
	copyIDs := p.rows.copyIDs(newest)
	if len(newest) == 0 || p.first.givesUp || p.second.givesUp {
		newest = []string{volume.Name}
	}
	return handover.VolumeStateOf(volume.Annotations).Blocks() &&
		slices.ContainsFunc(p.findings(), func(f findings.Finding) bool {
			isNamed := func(volume string) bool { return matches(volume+"[^-]", f.Message+f.Detail+f.Remedy) }
			isOffered := func(row []string) bool { return slices.Contains(copyIDs, row[1]) }
			leadsToData := slices.ContainsFunc(newest, isNamed) ||
				slices.ContainsFunc(tableRow.FindAllStringSubmatch(f.Remedy, -1), isOffered)
			return f.Check == "claim" && strings.HasSuffix(f.Subject, pod) && leadsToData
		})
}

func (p *dataPair) checkRows(member int) {
	pod := fmt.Sprint("db-", member)
	wanted := p.rows.existing()
	p.rows.mu.Lock()
	defer p.rows.mu.Unlock()
	if !p.first.erases && !p.second.erases {
		wanted = p.rows.acknowledged
	}
	lost := map[string]bool{}
	for _, row := range wanted {
		at, isOwn := strings.CutPrefix(row, pod+"@")
		millis, err := strconv.ParseInt(at, 10, 64)
		if isOwn && err == nil && millis > p.givenUp[member].Load() && !strings.Contains(p.rows.seen[pod], row) {
			lost[row] = true
		}
	}
	if len(lost) > 0 {
		p.Errorf("%s runs with %d rows, and lacks %d", pod, strings.Count(p.rows.seen[pod], "\n"), len(lost))
	}
}

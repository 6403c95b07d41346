//go:build soak

package e2e

import (
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

var (
	footprintIdle = flag.Duration("footprint.idle", 2*time.Minute, "how long TestSmallMachines measures an idle cluster")
	footprintTime = flag.Duration("footprint.time", time.Hour, "how long it then deploys, runs Jobs, backs up and drills")
)

const (
	roundTime = 45 * time.Second

	// residents bring each machine to 30 pods.
	residents = `apiVersion: apps/v1
kind: Deployment
metadata: {name: residents, annotations: {shepherd.io/rebalance: "false"}}
spec:
  replicas: 87
  selector: {matchLabels: {app: residents}}
  template:
    metadata: {labels: {app: residents}}
    spec:
      tolerations: [{operator: Exists}]
      containers: [{name: web, image: ` + webRef + `, readinessProbe: {httpGet: {path: /healthz, port: 8080}}}]
`
	visitors = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: %[1]s}
spec:
  completions: 6
  parallelism: 3
  template:
    spec:
      restartPolicy: Never
      volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]
      containers: [{name: main, image: ` + toolsRef + `, args: [exit, "0"], volumeMounts: [{name: data, mountPath: /data}]}]
---
`
)

// footprint is what Shepherd's own processes use on one machine, by name.
type footprint map[string]float64

func (f footprint) String() (text string) {
	for _, name := range slices.Sorted(maps.Keys(f)) {
		text += fmt.Sprintf("%.1f %s; ", f[name], name)
	}
	return text
}

// TestSmallMachines gives the server and the agent of each machine 1 GiB. Nothing that they use may keep growing.
func TestSmallMachines(t *testing.T) {
	// Each of the 28 kept backups has all Events. With the default of an hour, they would grow for 81 minutes.
	// The Raft log has its full size only at the third snapshot. With the defaults that comes after 48 minutes, between
	// the periods that wantLevel compares. With a quarter of them, each period has whole cycles of compaction.
	c, admin := shopCluster(t, "event-ttl: 5m", "snapshot-threshold: 2048", "trailing-logs: 2560")
	hierarchy, err := cgroup.Detect()
	noError(t, err)
	for i, s := range c.servers {
		g := hierarchy.Group(c.name + "/daemons-" + s.Name)
		noError(t, errors.Join(g.Create(cgroup.Resources{MemoryLimit: 1 << 30}), g.Join(s.Daemon.PID()), g.Join(c.workers[i].Daemon.PID())))
	}
	t.Log("at the start:", c.footprintOf(t, 0))
	admin.apply(t, residents)
	admin.run(t, "rollout", "status", "deployment/residents", "--timeout=10m")
	<-time.After(30 * time.Second)
	c.reportIdle(t)

	var rounds []footprint
	for end, tick := time.Now().Add(*footprintTime), time.Tick(roundTime); time.Now().Before(end); {
		c.churn(t, admin, len(rounds))
		<-tick
		largest := footprint{}
		for i := range c.servers {
			for name, amount := range c.footprintOf(t, i) {
				largest[name] = max(largest[name], amount)
			}
		}
		rounds = append(rounds, largest)
		t.Logf("round %d: %v", len(rounds), largest)
	}
	if len(rounds) >= 8 {
		wantLevel(t, rounds)
	}
}

func (c *testCluster) reportIdle(t *testing.T) {
	var before []footprint
	for i := range c.servers {
		before = append(before, c.footprintOf(t, i))
	}
	start := time.Now()
	<-time.After(*footprintIdle)
	for i, s := range c.servers {
		f, seconds := c.footprintOf(t, i), time.Since(start).Seconds()
		t.Logf("idle %s: PSS %.0f MB, of which %.0f are programs; %.1f%% of a core; %.2f GB written a day", s.Name, f["memory MB"]+f["programs MB"], f["programs MB"],
			100*(f["CPU s"]-before[i]["CPU s"])/seconds, (f["written MB"]-before[i]["written MB"])/seconds*86.4)
	}
}

func (c *testCluster) churn(t *testing.T, admin *clientProgram, round int) {
	name := fmt.Sprint("round-", round)
	admin.apply(t, fmt.Sprintf(visitors, name)+manifest(name, 3))
	admin.run(t, "rollout", "restart", "deployment/web")
	admin.run(t, "wait", "job/"+name, "--for=condition=Complete", "--timeout=5m")
	admin.run(t, "rollout", "status", "deployment/web", "--timeout=5m")
	admin.run(t, "delete", "job,pvc,deployment,service", name, "--cascade=foreground")
	admin.run(t, "backup", "now")
	if round%4 != 0 {
		return
	}
	fault := []string{"transfer", "unplug", "isolate", "freeze"}[round/4%4]
	if out, code := admin.try(t, "", "drill", "--fault", fault, "--before=1s", "--after=1s", "--heal-timeout=5m"); code != 0 {
		t.Errorf("the drill has failed:\n%s", out)
	}
}

// wantLevel compares the least use in the last sixth of the run with the most in the fourth sixth.
// Adjacent periods would hide a steady growth.
func wantLevel(t *testing.T, rounds []footprint) {
	sixth := len(rounds) / 6
	for _, name := range slices.Sorted(maps.Keys(rounds[0])) {
		var amounts []float64
		for _, f := range rounds[len(rounds)-3*sixth:] {
			amounts = append(amounts, f[name])
		}
		before, after := slices.Max(amounts[:sixth]), slices.Min(amounts[2*sixth:])
		if name != "CPU s" && name != "written MB" && after > before*1.02 {
			t.Errorf("%s still grows, from at most %.1f to at least %.1f", name, before, after)
		}
	}
}

func (c *testCluster) ownProcesses(t *testing.T, machine int) []int {
	pids, err := nodeProcesses(c.workers[machine])
	noError(t, err)
	pids = slices.DeleteFunc(pids, func(pid int) bool {
		return !strings.HasPrefix(filepath.Base(strings.Split(procFile(pid, "cmdline"), "\x00")[0]), "shepherd")
	})
	return append(pids, c.servers[machine].Daemon.PID(), c.workers[machine].Daemon.PID())
}

// procFile is empty for a process that has ended.
func procFile(pid int, name string) string {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, name))
	return string(text)
}

func number(text string) float64 {
	n, _ := strconv.ParseFloat(text, 64) // the kernel's numbers are valid
	return n
}

func (c *testCluster) footprintOf(t *testing.T, machine int) footprint {
	f := footprint{}
	for i := range c.servers { // they share the programs' pages, of which a real machine has all
		for _, pid := range c.ownProcesses(t, i) {
			f.addMemory(pid, i == machine)
		}
	}
	for _, pid := range c.ownProcesses(t, machine) {
		descriptors, _ := os.ReadDir(fmt.Sprintf("/proc/%d/fd", pid)) // as in procFile
		f["processes"]++
		f["descriptors"] += float64(len(descriptors))
		if stat := strings.Fields(procFile(pid, "stat")); len(stat) > 14 {
			f["CPU s"] += (number(stat[13]) + number(stat[14])) / 100
		}
		if io := strings.Fields(procFile(pid, "io")); len(io) > 11 {
			f["written MB"] += number(io[11]) / 1e6
		}
	}
	agent := c.workers[machine]
	f["mounts"] = float64(strings.Count(procFile(agent.Daemon.PID(), "mountinfo"), "\n"))
	f["rules"] = countRules(t, agent.PID())
	f["disk MB"] = diskUse(agent.Data()) - unusedLog(t, agent.Data()) // the server has the same directory
	return f
}

func (f footprint) addMemory(pid int, own bool) {
	program := false
	for line := range strings.Lines(procFile(pid, "smaps")) {
		switch words := strings.Fields(line); {
		case !strings.HasSuffix(words[0], ":"):
			program = strings.Contains(line, binDir) && words[1][1] != 'w'
		case words[0] == "Pss:" && program:
			f["programs MB"] += number(words[1]) * 1024 / 1e6
		case words[0] == "Pss:" && own:
			f["memory MB"] += number(words[1]) * 1024 / 1e6
		}
	}
}

// countRules counts the elements of sets too. It decodes no rule, because the library cannot read all of ours.
func countRules(t *testing.T, pid int) float64 {
	namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	noError(t, err)
	defer namespace.Close()
	raw, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: int(namespace.Fd())})
	noError(t, err)
	defer raw.Close()
	rules, err := raw.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETRULE, Flags: netlink.Request | netlink.Dump}, Data: make([]byte, 4),
	})
	noError(t, err)
	count, conn := len(rules), &nftables.Conn{NetNS: int(namespace.Fd())}
	tables, err := conn.ListTables()
	noError(t, err)
	for _, table := range tables {
		sets, err := conn.GetSets(table)
		noError(t, err)
		for _, set := range sets {
			elements, err := conn.GetSetElements(set)
			noError(t, err)
			count += len(elements)
		}
	}
	return float64(count)
}

// diskUse skips what is removed meanwhile.
func diskUse(dir string) (mb float64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			mb += float64(info.Sys().(*syscall.Stat_t).Blocks) * 512 / 1e6
		}
		return nil
	})
	return mb
}

// unusedLog returns the end of the Raft log's file, in MB, that no page has reached yet. bbolt extends
// the file by 16 MiB at a time, so one more page could look like growth, and a slow growth like none.
func unusedLog(t *testing.T, dir string) float64 {
	file, err := os.Open(filepath.Join(dir, "raft.db"))
	noError(t, err)
	defer file.Close()
	var meta struct { // the first page; the server's lock keeps bbolt from opening the file
		_        [24]byte
		PageSize uint32
		_        [28]byte
		Pages    uint64
	}
	noError(t, binary.Read(file, binary.NativeEndian, &meta))
	info, err := file.Stat()
	noError(t, err)
	unused := info.Size() - int64(meta.Pages)*int64(meta.PageSize)
	if unused < 0 || unused > 32<<20 {
		t.Fatalf("%s has %d bytes, but uses %d pages of %d bytes", file.Name(), info.Size(), meta.Pages, meta.PageSize)
	}
	return float64(unused) / 1e6
}

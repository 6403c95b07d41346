package e2e

import (
	"bytes"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// inputScales are the sizes of the small input and of the large one.
var inputScales = []int{1, 10}

// BenchmarkCommands prints the wall time and the client's CPU time of sheepctl's commands, on a small input and on one
// ten times as large. kubectl runs those that it has on the same cluster. Run it with -benchtime=1x.
func BenchmarkCommands(b *testing.B) {
	for _, part := range []struct {
		name string
		run  func(b *testing.B, scale int)
	}{
		{"kubectl", timeKubectlCommands},
		{"batches", timeBatchCommands},
		{"cluster", timeClusterCommands},
		{"data", timeDataCommands},
		{"teams", timeTeamCommands},
	} {
		for _, scale := range inputScales {
			b.Run(fmt.Sprintf("%s/scale=%d", part.name, scale), func(b *testing.B) { part.run(b, scale) })
		}
	}
}

// BenchmarkPages prints the time that each page of the dashboard takes to load, at both scales.
// Run it with -v -benchtime=1x.
func BenchmarkPages(b *testing.B) {
	for _, scale := range inputScales {
		b.Run(fmt.Sprint("scale=", scale), func(b *testing.B) {
			script := browserScript(b, "pages.js")
			newPopulatedCluster(b, scale).runAtDesk(b, script, fmt.Sprint("APPS=", appsPerUnit*scale))
		})
	}
}

// stopwatch times the commands of one client. They may name files in its home directory.
type stopwatch struct {
	*clientProgram
	b *testing.B
}

// newStopwatch fills the client's discovery cache, which a user has too.
func newStopwatch(b *testing.B, p *clientProgram) stopwatch {
	p.run(b, "api-resources")
	return stopwatch{p, b}
}

// bothStopwatches returns those of sheepctl and of kubectl.
func bothStopwatches(b *testing.B, c *testCluster) []stopwatch {
	kubectl := c.sheepctl(b)
	kubectl.path = testenv.Fetched(b, "current-kubectl")
	return []stopwatch{newStopwatch(b, c.sheepctl(b)), newStopwatch(b, kubectl)}
}

// time runs the commands in order. Each must succeed.
func (s stopwatch) time(commands ...string) {
	s.b.Helper()
	for _, command := range commands {
		s.timeUntil(command, func(code int, _ string) bool { return code == 0 })
	}
}

// timeUntil runs a command, whose exit code and output must be accepted.
func (s stopwatch) timeUntil(command string, accept func(code int, output string) bool) {
	s.b.Helper()
	cmd := s.command("", strings.Fields(strings.ReplaceAll(command, "~", s.home))...)
	cmd.Env = slices.DeleteFunc(cmd.Env, func(v string) bool { return strings.HasPrefix(v, "GOGC=") }) // as for a user
	cmd.Env = append(cmd.Env, "KUBE_EDITOR=sed -i s/before/after/")
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	began := time.Now()
	err := s.machine.Run(cmd)
	wall, state := time.Since(began), cmd.ProcessState
	if state == nil || !accept(state.ExitCode(), out.String()) {
		s.b.Errorf("%s: %v\n%s", command, err, &out)
		return
	}
	cpu := state.UserTime() + state.SystemTime()
	fmt.Printf("%s\t%s\t%6d ms\t%6d ms CPU\t%s\n", s.b.Name(), filepath.Base(s.path), wall.Milliseconds(), cpu.Milliseconds(), command)
}

func (s stopwatch) write(name, text string) {
	noError(s.b, os.WriteFile(filepath.Join(s.home, name), []byte(text), 0o600))
}

// numbered repeats a manifest, in which "#" stands for the number of the copy.
func numbered(count int, manifest string) string {
	var all strings.Builder
	for i := range count {
		all.WriteString("---\n" + strings.ReplaceAll(manifest, "#", fmt.Sprint(i)) + "\n")
	}
	return all.String()
}

// hasExamined accepts doctor's report, also with checks that have failed.
func hasExamined(_ int, output string) bool { return strings.Contains(output, "quorum") }

// timeKubectlCommands has the commands that read a populated cluster, or change one object in it.
func timeKubectlCommands(b *testing.B, scale int) {
	c := newPopulatedCluster(b, scale)
	for _, s := range bothStopwatches(b, c) {
		s.write("kustomization.yaml", "namePrefix: a-\nresources: [maps.yaml]\n")
		s.write("maps.yaml", numbered(appsPerUnit*scale, `{apiVersion: v1, kind: ConfigMap, metadata: {name: map-#}}`))
		s.time(
			"version", "api-resources", "api-versions", "cluster-info", "config view", "completion bash", "kustomize ~",
			"explain deployment.spec", "auth can-i --list", "auth whoami",
			"get pods", "get pods -o json", "get pods -o yaml", "get all", "get nodes -o wide", "events",
			"describe node node-0", "describe deployment app-0", "describe service app-0",
			"create configmap note --from-literal=state=before", "edit configmap note",
			`patch configmap note -p {"data":{"a":"b"}}`, "delete configmap note",
			"cordon node-0", "uncordon node-0", "taint node node-0 a=b:NoSchedule", "taint node node-0 a-",
			"run one --image "+webRef, "wait --for=condition=Ready pod/one",
			"debug one --profile=general --image "+toolsRef+" -- /tools exit 0", "delete pod one",
			"create deployment site --image "+webRef, "expose deployment site --port 8080",
			"scale deployment site --replicas 2", "set env deployment/site A=b", "rollout status deployment/site",
			"rollout history deployment/site", "rollout undo deployment/site", "rollout restart deployment/site",
			"autoscale deployment site --max 3", "delete hpa,service,deployment site",
		)
	}
}

// timeBatchCommands has the commands that send requests for each of many objects. The pods are real.
func timeBatchCommands(b *testing.B, scale int) {
	const pod = `{apiVersion: v1, kind: Pod, metadata: {name: pod-#, labels: {batch: a}},
  spec: {nodeName: w1, containers: [{name: web, image: "` + webRef + `"}]}}`
	count := 5 * scale
	c := newCluster(b, 1, steadyConfig)
	c.sheepctl(b).run(b, "create", "poddisruptionbudget", "all", "--selector", "batch=a", "--min-available", "0") // all evictions write it
	for _, s := range bothStopwatches(b, c) {
		s.write("maps.yaml", numbered(count, `{apiVersion: v1, kind: ConfigMap, metadata: {name: map-#, labels: {batch: a}}}`))
		s.write("pods.yaml", numbered(count, pod))
		s.time(
			"create -f ~/maps.yaml", "replace -f ~/maps.yaml", "label configmap -l batch a=b", "annotate configmap -l batch a=b",
			"delete configmap -l batch",
			"create -f ~/pods.yaml", "wait --for=condition=Ready pod --all --timeout=1m",
			"wait --for=condition=Ready pod --all", "describe pods", "drain w1 --force", // the second wait finds them ready
		)
		s.run(b, "uncordon", "w1")
	}
}

// timeClusterCommands has sheepctl's own commands that need no volumes, in a populated cluster.
func timeClusterCommands(b *testing.B, scale int) {
	c := newPopulatedCluster(b, scale)
	s := newStopwatch(b, c.sheepctl(b))
	s.time("cluster status", "cluster members", "cluster join-command --data-dir "+c.servers[0].Data())
	s.timeUntil("doctor", hasExamined) // it waits for the simulated nodes, which have no agents
	pod := s.run(b, "get", "pods", "-l", "app=web", "-o", "jsonpath={.items[0].metadata.name}")
	s.time("history", "history node/w1", "volume list", "network trace "+pod+" app-0:8080")
	address := s.run(b, "get", "ingress", "app-0", "-o", "jsonpath={.status.loadBalancer.ingress[0].ip}")
	c.setDeskHosts(b, address+" shop.internal")
	s.time("publish web shop.internal --timeout 30s")

	for i := range 2 * scale {
		s.run(b, "access", "grant", fmt.Sprint("user-", i), "--file", filepath.Join(s.home, fmt.Sprint("user-", i)))
	}
	s.time("access grant support --file ~/support", "access list", "access revoke support")

	listener, err := c.desk.Listen("tcp", net.JoinHostPort(c.desk.IP, "0"))
	noError(b, err)
	target := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}}
	target.Start()
	defer target.Close()
	s.time("notify add "+target.URL, "notify list", "notify test", "notify silence 1h", "notify remove json")

	s.time(
		"backup passphrase ~/pass", "backup save ~/saved --passphrase-file ~/pass", "backup inspect ~/saved --passphrase-file ~/pass",
		"backup verify ~/saved --passphrase-file ~/pass",
		"backup restore ~/saved --passphrase-file ~/pass --data-dir ~/restored --rehearse",
		"backup schedule --interval 1h --passphrase-file ~/pass", "backup list",
		"cluster rotate-key", "cluster rotate-token", "cluster transfer", "cluster rotate-admin",
	)
}

// timeDataCommands has the commands for images, volumes and their backups, in a namespace with real pods.
func timeDataCommands(b *testing.B, scale int) {
	const database = `{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {
  replicas: %d, podManagementPolicy: Parallel, selector: {matchLabels: {app: db}},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}],
  template: {metadata: {labels: {app: db}}, spec: {
    containers: [{name: db, image: %q, volumeMounts: [{name: data, mountPath: /data}]}]}}}}`
	testenv.Program(b, "restic")
	c := newCluster(b, 2, steadyConfig)
	c.useDeskAsDNS(b) // or doctor would wait for the agents' DNS probes
	s := newStopwatch(b, c.sheepctl(b))
	for i := range scale {
		archive, err := pack(filepath.Join(binDir, "tools"), fmt.Sprint("e2e/unused:", i))
		noError(b, err)
		s.run(b, "image", "import", "--all-nodes", archive)
	}
	s.time("image list --all-nodes", "image rm --all-nodes e2e/unused:0")

	s.run(b, "create", "namespace", "shop")
	s.namespace = "shop"
	s.run(b, "cordon", "w2")
	s.apply(b, "---\n"+fmt.Sprintf(database, scale, webRef))
	s.apply(b, numbered(appsPerUnit*scale, `{apiVersion: v1, kind: ConfigMap, metadata: {name: map-#}}`))
	s.run(b, "rollout", "status", "statefulset/db")
	s.run(b, "uncordon", "w2")
	s.time("volume move data-db-0 w2 --dry-run", "volume move data-db-0 w2")
	s.time("postmortem", "postmortem statefulset/db", "postmortem statefulset/db --since 1h")
	s.timeUntil("doctor", hasExamined)

	target := filepath.Join(c.dir, "target")
	noError(b, os.Mkdir(target, 0o700))
	s.run(b, "backup", "passphrase", filepath.Join(s.home, "pass"))
	s.run(b, "backup", "schedule", "--volumes", "--to", target, "--passphrase-file", filepath.Join(s.home, "pass"))
	s.run(b, "backup", "now")
	s.time("backup volumes", "backup verify", "backup restore-volume shop/data-db-0 --into copy")
	s.time("delete namespace shop", "volume list -n shop", "backup restore-namespace shop --timeout 30s") // the volumes are kept
	s.run(b, "delete", "namespace", "shop")
	s.time("backup forget-volume shop/data-db-0 --yes", "drill -n default --before 1s --after 1s")
}

// timeTeamCommands has the commands of a cluster that many teams share, each with a namespace, a grant and an image.
func timeTeamCommands(b *testing.B, scale int) {
	const teamsPerUnit, editsPerUnit = 5, 30
	c := newPopulatedCluster(b, scale)
	s := newStopwatch(b, c.sheepctl(b))
	for i := range teamsPerUnit * scale {
		team := fmt.Sprint("team-", i)
		s.run(b, "create", "namespace", team)
		s.run(b, "access", "grant", team, "--role", "edit", "-n", team, "--file", filepath.Join(s.home, team))
	}
	s.time(
		"access grant support --role edit -n default --file ~/support", "access grant support --role view -n team-0",
		"access list", "access revoke support -n team-0", "access revoke support",
	)

	// A moved tag makes the servers search the namespace's workloads for its users.
	archiveOf := func(program, ref string) string {
		link := filepath.Join(b.TempDir(), "team-"+program) // its own name keeps the archives that all clusters import
		noError(b, os.Symlink(filepath.Join(binDir, program), link))
		archive, err := pack(link, ref)
		noError(b, err)
		return archive
	}
	for i := range scale {
		s.run(b, "image", "import", "-n", "default", archiveOf("tools", fmt.Sprint("shop:", i)))
	}
	s.time("image import -n default "+archiveOf("tools", "shop:new"), "image list -n default")
	s.time("image import -n default " + archiveOf("webapp", "shop:new"))
	s.time("image import -n team-0 --from default/shop:0", "image export -n default shop:0 ~/shop.tar", "image rm -n default shop:new")
	s.time("run task --from deployment/web --image cluster.local/default/shop:0 -- /team-tools exit 0")

	// The simulated nodes have no agents, so these commands fail for them.
	namesAbsentNode := func(code int, output string) bool { return code != 0 && strings.Contains(output, "node-0") }
	s.timeUntil("image import --all-nodes "+archiveOf("tools", "e2e/spare:1"), namesAbsentNode)
	s.timeUntil("image list --all-nodes", namesAbsentNode)
	s.time("image export --all-nodes e2e/spare:1 ~/spare.tar")
	s.timeUntil("image rm --all-nodes e2e/spare:1", namesAbsentNode)

	// All sites lead to this Deployment, so its release has a trial.
	s.run(b, "annotate", "deployment", "web", "shepherd.io/auto-rollback=true")
	s.run(b, "set", "env", "deployment/web", "RELEASE=2")
	s.time("rollout status deployment/web")

	secrets := c.client.CoreV1().Secrets("default")
	s.run(b, "create", "secret", "generic", "edited")
	for i := range editsPerUnit * scale {
		patch := fmt.Appendf(nil, `{"stringData": {"key-%d": "value"}}`, i)
		_, err := secrets.Patch(b.Context(), "edited", types.MergePatchType, patch, metav1.PatchOptions{})
		noError(b, err)
	}
	s.time("history", "history edited")
}

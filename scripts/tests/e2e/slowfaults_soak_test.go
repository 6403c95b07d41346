//go:build soak

package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/scripts/internal/checktest"
)

// toolsPodSpec runs on w2, away from the small disk.
func toolsPodSpec(fields, container string) string {
	return fmt.Sprintf(`{nodeName: w2, terminationGracePeriodSeconds: 1, %s containers: [{name: main, image: %q, %s}]}`,
		fields, toolsRef, container)
}

func toolsDeployment(name, fields, container string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %s}
spec: {selector: {matchLabels: {app: %[1]s}}, template: {metadata: {labels: {app: %[1]s}}, spec: %s}}
---
`, name, toolsPodSpec(fields, container))
}

// toolsCronJob keeps no Job.
func toolsCronJob(name, schedule, args string) string {
	return fmt.Sprintf(`apiVersion: batch/v1
kind: CronJob
metadata: {name: %s}
spec:
  schedule: %q
  concurrencyPolicy: Forbid
  jobTemplate: {spec: {backoffLimit: 0, ttlSecondsAfterFinished: 0, template: {spec: %s}}}
---
`, name, schedule, toolsPodSpec("restartPolicy: Never,", "args: ["+args+"]"))
}

// slowFaults is a cluster whose machines w1 and s3 have small disks.
type slowFaults struct {
	*testCluster
	p *clientProgram
}

// TestFaultsThatNeedTime proves the checks of disks, Jobs, restarts, Services and rollouts, across a change
// of the leader, and beside harmless events.
//
//gate:release outages
func TestFaultsThatNeedTime(t *testing.T) {
	c := &slowFaults{testCluster: newCluster(t, 2, usualConfig)}
	c.p = c.sheepctl(t)
	const smallDisk = "cp -a data copy; mount -t tmpfs -o size=%s,mode=700 none data; cp -a copy/. data"
	noError(t, c.workers[0].Daemon.Kill())
	noError(t, c.servers[2].Daemon.Kill())
	onWorker(t, c.workers[0], fmt.Sprintf(smallDisk, "1g"))
	onWorker(t, c.servers[2], fmt.Sprintf(smallDisk, "4g"))
	noError(t, c.workers[0].Daemon.Start())
	noError(t, c.servers[2].Daemon.Start())
	c.applyClaimSet(t, "db", "w1", "500Mi") // it stays within its size, and other files fill the disk, so nothing may evict it
	c.applyClaimSet(t, "notes", "w2", "1Mi")
	c.p.apply(t, toolsDeployment("store", "", "args: [sleep]")+toolsDeployment("shop", "", "args: [sleep]"))
	c.p.run(t, "expose", "deployment", "store", "--port=80")
	c.p.run(t, "rollout", "status", "statefulset/db", "statefulset/notes", "deployment/shop", "--timeout=300s")
	onWorker(t, c.workers[0], "mount -o remount,size=200m data")

	checktest.Prove(t, c.p.shell, slices.Concat(c.diskCases(), c.jobCases(), c.deploymentCases())...)

	r := c.report(t)
	if usage := r.Nodes[0].Usage; usage == nil || usage.Used.Memory == 0 || usage.Capacity.CPU == 0 {
		t.Errorf("the usage of w1 is %+v", usage)
	}
	if claim := r.Claims[0]; claim.Node != "w1" || claim.Bytes == nil || claim.Bytes.Used < 100<<20 {
		t.Errorf("the claim is %+v", claim)
	}
}

// applyClaimSet creates a StatefulSet with one pod on a node, and a claim of that size.
func (c *slowFaults) applyClaimSet(t *testing.T, name, node, size string) {
	onNode := "nodeSelector: {kubernetes.io/hostname: " + node + "}\n      terminationGrace"
	c.p.apply(t, strings.NewReplacer("replicas: 2", "replicas: 1", "terminationGrace", onNode,
		": db}", ": "+name+"}", "storage: 1Mi", "storage: "+size).Replace(claimSet))
}

func (c *slowFaults) report(t *testing.T) *findings.Report {
	r := &findings.Report{}
	c.await(t, 30*time.Second, "a report", func(context.Context) error {
		out, _ := c.p.try(t, "", "get", "--raw", findings.Path)
		return json.Unmarshal([]byte(out), r)
	})
	return r
}

// fill grows a file in a directory of w1 until the disk is that full. It writes about 10 MiB a second, because the
// node stops a writer that would fill the disk before the next measurement.
func (c *slowFaults) fill(t *testing.T, dir string, percent int) {
	onWorker(t, c.workers[0], fmt.Sprintf(`cd %s
		left=$(($(stat -f -c '(%%a - %%b * %d / 100) * %%S' .)))
		while [ $left -gt 0 ]; do
			head -c $((left < 1048576 ? left : 1048576)) /dev/zero >>rows
			left=$((left - 1048576))
			sleep 0.1
		done`, dir, 100-percent))
}

func (c *slowFaults) diskCases() []checktest.Case {
	return []checktest.Case{{
		Check: "node-disk", Subject: "node/w1", Status: "warning", Message: "claim default/data-db-0 has",
		Break:  func(t *testing.T) { c.fill(t, "data/local-volumes/pvc-*", 88) },
		Remedy: "or enlarge it",
		Fix: func(t *testing.T, _ checktest.Finding) { // the first fix, so all faults are still there
			database := c.p.run(t, "get", "pod", "db-0", "-o", "jsonpath={.metadata.uid} {.status.phase}")
			if !strings.HasSuffix(database, " Running") {
				t.Errorf("the database is %s", database)
			}
			c.fill(t, "data", 97)
			c.awaitOutput(t, c.p, "describe node w1", "less than 5%")
			c.fill(t, "data", 99)
			t.Run("a new leader", c.changeLeader)
			if now := c.p.run(t, "get", "pod", "db-0", "-o", "jsonpath={.metadata.uid} {.status.phase}"); now != database {
				t.Errorf("the database was %s, and is %s", database, now)
			}
			onWorker(t, c.workers[0], "mount -o remount,size=1g data")
		},
	}, {
		Check: "claim-space", Subject: "pvc/default/data-notes-0", Status: "warning", Remedy: "sheepctl patch pvc",
		Break: func(t *testing.T) {
			onWorker(t, c.workers[1], "cd data/local-volumes/pvc-*; head -c 2M /dev/zero >rows")
		},
	}, {
		Check: "disk-space", Subject: "server/s3", Status: "warning", Remedy: "a larger disk",
		Break: func(t *testing.T) { onWorker(t, c.servers[2], "mount -o remount,size=1g data") },
		Fix:   func(t *testing.T, _ checktest.Finding) { onWorker(t, c.servers[2], "mount -o remount,size=4g data") },
	}}
}

func (c *slowFaults) changeLeader(t *testing.T) {
	old := c.leader(t)
	noError(t, old.Daemon.Kill())
	defer func() { noError(t, old.Daemon.Start()) }()
	c.await(t, time.Minute, "the same findings", func(context.Context) error {
		r := c.report(t)
		var text string
		for f := range r.All() {
			text += fmt.Sprintf("%s %s: %s\n", f.Status, f.Subject, f.Message)
		}
		for _, want := range []string{
			"failed node/w1: the disk", "is 99% full", "pvc/default/data-notes-0", "cronjob/default/nightly",
			"cronjob/default/stuck", "job/default/migrate", "deployment/default/leak", "service/default/store",
		} {
			if !r.FromLeader || !strings.Contains(text, want) {
				return fmt.Errorf("no %q from a leader in:\n%s", want, text)
			}
		}
		return nil
	})
}

func (c *slowFaults) jobCases() []checktest.Case {
	const always, rarely, short = "* * * * *", "0 0 29 2 *", "backoffLimit: 0, ttlSecondsAfterFinished: 0"
	return []checktest.Case{{
		Check: "workload", Subject: "cronjob/default/nightly", Status: "warning", Message: "was removed",
		Break: func(t *testing.T) {
			c.p.apply(t, toolsCronJob("nightly", always, `exit, "7"`)+toolsCronJob("stuck", always, "sleep"))
		},
		Remedy: "sheepctl create job",
		Fix: func(t *testing.T, f checktest.Finding) {
			wantInPostmortem(t, f, "exit code 7")
			c.p.apply(t, toolsCronJob("nightly", rarely, `exit, "0"`))
			c.await(t, time.Minute, "the end of its Jobs", func(context.Context) error {
				if active := c.p.run(t, "get", "cronjob", "nightly", "-o", "jsonpath={.status.active}"); active != "" {
					return fmt.Errorf("it has %s", active)
				}
				return nil
			})
			f.Type(t, "sheepctl create job")
		},
	}, {
		Check: "workload", Subject: "cronjob/default/stuck", Status: "warning", Message: "Job hangs", Remedy: "sheepctl delete job",
		Fix: func(t *testing.T, f checktest.Finding) {
			wantInPostmortem(t, f, "    ready")
			c.p.apply(t, toolsCronJob("stuck", always, `exit, "0"`))
			f.Type(t, "sheepctl delete job")
		},
	}, {
		Check: "workload", Subject: "job/default/migrate", Status: "warning", Message: "was removed",
		Break:  func(t *testing.T) { c.p.apply(t, job("migrate", short, "Never", `exit, "8"`)) },
		Remedy: "sheepctl delete event",
	}}
}

func wantInPostmortem(t *testing.T, f checktest.Finding, want string) {
	t.Helper()
	if out := f.Type(t, "sheepctl postmortem"); !strings.Contains(out, want) {
		t.Errorf("no %q in:\n%s", want, out)
	}
}

func (c *slowFaults) deploymentCases() []checktest.Case {
	return []checktest.Case{{
		Check: "workload", Subject: "deployment/default/leak", Status: "warning", Message: "restarts; that run lasted",
		Break: func(t *testing.T) {
			c.p.apply(t, toolsDeployment("leak", "", "args: [hog, 80MiB-after, 90s], resources: {limits: {memory: 64Mi}}"))
		},
		Remedy: "sheepctl set resources", Timeout: 6 * time.Minute,
	}, {
		Check: "service", Subject: "service/default/store", Status: "failed", Message: "app=stroe",
		Break:  func(t *testing.T) { c.p.run(t, "set", "selector", "service", "store", "app=stroe") },
		Remedy: "sheepctl set selector",
	}, {
		Check: "workload", Subject: "deployment/default/shop", Status: "failed", Message: "code 4",
		Break: func(t *testing.T) {
			c.p.run(t, "patch", "deployment", "shop", "-p", `{"spec":{"strategy":{"type":"Recreate","rollingUpdate":null}}}`)
			c.p.apply(t, toolsDeployment("shop", "", `args: [exit, "3"]`))
			c.awaitOutput(t, c.p, "get pods -l app=shop -o jsonpath={..state.waiting.reason}", "CrashLoopBackOff")
			c.p.apply(t, toolsDeployment("shop", "", `args: [exit, "4"]`))
			t.Run("harmless events", c.harmlessEvents) // after the last break, while the faults need their time
		},
		Remedy: "sheepctl rollout undo",
		Fix: func(t *testing.T, f checktest.Finding) {
			f.Type(t, "sheepctl rollout undo")
			c.p.run(t, "rollout", "status", "deployment/shop", "--timeout=300s")
			c.awaitOutput(t, c.p, "get deployment shop -o jsonpath={..args}", "sleep")
			wantInPostmortem(t, f, "exit code 4") // its pod is gone
		},
	}}
}

func (c *slowFaults) harmlessEvents(t *testing.T) {
	slowInit := fmt.Sprintf("initContainers: [{name: migrate, image: %q, args: [nap, 110s]}],", toolsRef)
	unready := "args: [sleep], readinessProbe: {tcpSocket: {port: 80}}"
	c.p.apply(t, toolsDeployment("harmless-init", slowInit, "args: [sleep]")+toolsDeployment("harmless-first", "", unready))
	c.p.run(t, "run", "harmless-debug", "--image="+toolsRef, "--restart=Never", "--", "exit", "130")
	defer c.p.run(t, "delete", "deployment", "harmless-first")
	started := func(w findings.Workload) bool { return w.Name == "harmless-init" && w.Ready == 1 }
	for r := c.report(t); !slices.ContainsFunc(r.Workloads, started); r = c.report(t) {
		for f := range r.All() {
			if f.Check == "workload" && strings.HasPrefix(f.Name, "harmless") { // also ends a start that hangs
				t.Fatalf("a false alarm: %+v", f)
			}
		}
		time.Sleep(5 * time.Second) // the period of the reports
	}
	c.awaitOutput(t, c.p, "get pod harmless-debug -o jsonpath={..exitCode}", "130")
}

package e2e

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/internal/delay"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

var distanceBytes = flag.Int("distance-bytes", 32<<20, "the size of each transfer of BenchmarkDistance")

// podWithShell runs a command of the tools on a node. It also has the host's programs, and port 8080.
func podWithShell(name, node, args string) string {
	var mounts, volumes string
	for _, dir := range []string{"usr", "lib", "lib64"} {
		if _, err := os.Stat("/" + dir); err == nil {
			mounts += fmt.Sprintf("{name: %s, mountPath: /%[1]s, readOnly: true},", dir)
			volumes += fmt.Sprintf("{name: %s, hostPath: {path: /%[1]s}},", dir)
		}
	}
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  nodeName: %s
  terminationGracePeriodSeconds: 0
  containers: [{name: c, image: %s, %s, volumeMounts: [%s]}]
  volumes: [%s]
---
`, name, node, toolsRef, args, mounts, volumes)
}

// byteCount is a writer that keeps nothing.
type byteCount int

func (c *byteCount) Write(p []byte) (int, error) {
	*c += byteCount(len(p))
	return len(p), nil
}

// stream runs the client, which must print exactly that many bytes.
func (p *clientProgram) stream(b *testing.B, stdin []byte, want int, args ...string) *exec.Cmd {
	b.Helper()
	var got byteCount
	var errs bytes.Buffer
	cmd := p.command("", args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(stdin), &got, &errs
	if err := p.machine.Run(cmd); err != nil || int(got) != want {
		b.Fatalf("%q: %d of %d bytes, %v\n%s", args, got, want, err, &errs)
	}
	return cmd
}

// transfers move the same number of bytes to or from the worker w2, each in another way.
type transfers struct {
	*testCluster
	p      *clientProgram
	data   []byte
	file   string // has data
	images int    // counts the images so far, which all differ
}

// BenchmarkDistance reports the seconds that a round trip of 200 ms adds to each kind of transfer, and their ratio
// to what it adds to a new TCP connection. First the worker is far from all others, and then the client is.
func BenchmarkDistance(b *testing.B) {
	c := newCluster(b, 2, configWithGrace(time.Minute))
	x := &transfers{testCluster: c, data: make([]byte, *distanceBytes), file: filepath.Join(b.TempDir(), "data")}
	_, _ = rand.NewChaCha8([32]byte{}).Read(x.data) // it never fails
	noError(b, os.WriteFile(x.file, x.data, 0o600))
	x.p = space(b, c, "distance", podWithShell("db", "w2", fmt.Sprintf(`args: [serve-dump, "%d"]`, len(x.data))))
	ways := map[string]func(*testing.B) time.Duration{
		"exec-out": x.execOut, "exec-in": x.execIn, "cp-in": x.copyIn, "cp-out": x.copyOut,
		"port-forward": x.portForward, "import": x.importImage, "image-copy": x.copyImage,
	}
	for _, remote := range []*machines.Machine{c.workers[1].Machine, c.desk} {
		b.Run(remote.Name, func(b *testing.B) {
			nearTCP := x.plainTCP(b, remote)
			tcpCost := x.atDistance(b, remote, func() time.Duration { return x.plainTCP(b, remote) }) - nearTCP
			for _, name := range slices.Sorted(maps.Keys(ways)) {
				way := ways[name]
				b.Run(name, func(b *testing.B) {
					var cost time.Duration
					for b.Loop() {
						near := way(b)
						cost += x.atDistance(b, remote, func() time.Duration { return way(b) }) - near
					}
					cost /= time.Duration(b.N)
					b.ReportMetric(cost.Seconds(), "added-s")
					b.ReportMetric(tcpCost.Seconds(), "tcp-added-s")
					b.ReportMetric(cost.Seconds()/tcpCost.Seconds(), "times-tcp")
				})
			}
		})
	}
}

// atDistance restarts the agent, so that its connections know nothing of the shorter route.
func (x *transfers) atDistance(b *testing.B, remote *machines.Machine, measure func() time.Duration) time.Duration {
	others := []*machines.Machine{x.desk}
	for _, h := range x.hosts() {
		others = append(others, h.Machine)
	}
	others = slices.DeleteFunc(others, func(m *machines.Machine) bool { return m == remote })
	network, err := delay.NewRemote(200*time.Millisecond, remote, others...)
	noError(b, err)
	x.restartAgent(b)
	took := measure()
	noError(b, network.Close())
	x.restartAgent(b)
	return took
}

func (x *transfers) restartAgent(b *testing.B) {
	noError(b, x.workers[1].Daemon.Kill())
	noError(b, x.workers[1].Daemon.Start())
	x.await(b, time.Minute, "the agent", func(context.Context) error {
		if out, code := x.p.try(b, "", "exec", "db", "--", "true"); code != 0 {
			return fmt.Errorf("exec: %s", out)
		}
		return nil
	})
}

func timeOf(do func()) time.Duration {
	began := time.Now()
	do()
	return time.Since(began)
}

func (x *transfers) plainTCP(b *testing.B, remote *machines.Machine) time.Duration {
	listener, err := remote.Listen("tcp", net.JoinHostPort(remote.IP, "0"))
	noError(b, err)
	defer listener.Close()
	go func() {
		if conn, err := listener.Accept(); err == nil {
			defer conn.Close()
			_, _ = conn.Write(x.data) // the receiver counts the bytes
		}
	}()
	return timeOf(func() {
		conn, err := x.servers[0].Dial(b.Context(), "tcp", listener.Addr().String())
		noError(b, err)
		x.receiveAll(b, conn)
	})
}

func (x *transfers) receiveAll(b *testing.B, conn net.Conn) {
	defer conn.Close()
	if n, err := io.Copy(io.Discard, conn); err != nil || n < int64(len(x.data)) {
		b.Fatalf("%d of %d bytes, %v", n, len(x.data), err)
	}
}

func (x *transfers) execOut(b *testing.B) time.Duration {
	return timeOf(func() { x.p.stream(b, nil, len(x.data), "exec", "db", "--", "/tools", "dump", fmt.Sprint(len(x.data))) })
}

func (x *transfers) execIn(b *testing.B) time.Duration {
	return timeOf(func() { x.p.stream(b, x.data, len(fmt.Sprintln(len(x.data))), "exec", "-i", "db", "--", "wc", "-c") })
}

func (x *transfers) copyIn(b *testing.B) time.Duration {
	return timeOf(func() { x.p.run(b, "cp", x.file, "db:/dev/shm/data") })
}

func (x *transfers) copyOut(b *testing.B) time.Duration {
	x.p.run(b, "exec", "db", "--", "truncate", "-s", fmt.Sprint(len(x.data)), "/dev/shm/data")
	return timeOf(func() { x.p.run(b, "cp", "db:/dev/shm/data", filepath.Join(b.TempDir(), "back")) })
}

func (x *transfers) portForward(b *testing.B) time.Duration {
	cmd := x.p.command("", "port-forward", "db", "18280:8080")
	out, err := cmd.StdoutPipe()
	noError(b, err)
	noError(b, x.desk.Start(cmd))
	defer func() {
		noError(b, cmd.Process.Kill())
		_ = cmd.Wait() // it reports the signal
	}()
	_, err = out.Read(make([]byte, 1)) // it listens
	noError(b, err)
	return timeOf(func() {
		conn, err := x.desk.Dial(b.Context(), "tcp", "127.0.0.1:18280")
		noError(b, err)
		fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
		x.receiveAll(b, conn)
	})
}

// newImage returns an image that no node has, and that does not compress.
func (x *transfers) newImage(b *testing.B) (ref, archive string) {
	x.images++
	program := filepath.Join(b.TempDir(), fmt.Sprint("distance", x.images))
	noError(b, os.WriteFile(program, x.data, 0o700))
	ref = "127.0.0.1:5001/" + filepath.Base(program) + ":1"
	archive, err := pack(program, ref)
	noError(b, err)
	b.Cleanup(func() { noError(b, os.Remove(archive)) })
	return ref, archive
}

func (x *transfers) importImage(b *testing.B) time.Duration {
	_, archive := x.newImage(b)
	return timeOf(func() { x.p.run(b, "image", "import", "--nodes", "w2", archive) })
}

// copyImage ends when a pod has tried to run its image, which w2 must get from w1.
func (x *transfers) copyImage(b *testing.B) time.Duration {
	ref, archive := x.newImage(b)
	x.p.run(b, "image", "import", "--nodes", "w1", archive)
	name := fmt.Sprint("copy", x.images)
	x.p.run(b, "run", name, "--image="+ref, "--image-pull-policy=Never", "--restart=Never", `--overrides={"spec":{"nodeName":"w2"}}`)
	return timeOf(func() {
		x.await(b, 2*time.Minute, "the copy", func(ctx context.Context) error {
			pod, err := x.client.CoreV1().Pods(x.p.namespace).Get(ctx, name, metav1.GetOptions{})
			if err == nil && pod.Status.Phase == corev1.PodPending {
				return errors.New("the pod is pending")
			}
			return err
		})
	})
}

func cpuOf(b *testing.B, hosts []*daemons.Host) (sum time.Duration) {
	for _, h := range hosts {
		used, err := h.Daemon.CPU()
		noError(b, err)
		sum += used
	}
	return sum
}

// BenchmarkLogs compares the CPU time of `logs` with that of `exec cat` of the same bytes: for the servers and the
// agent, and with the client. The baseline leaves out what cat and the pod's shim use.
func BenchmarkLogs(b *testing.B) {
	const lines, lineBytes, repeats = 40_000, 100, 10
	c := newCluster(b, 1, steadyConfig)
	script := fmt.Sprintf("seq -f %%0%dg %d | tee /dev/shm/log; sleep 1h", lineBytes-1, lines)
	p := space(b, c, "logs", podWithShell("db", "w1", fmt.Sprintf("command: [/usr/bin/sh, -c, %q]", script)))
	c.await(b, time.Minute, "the last line", func(context.Context) error {
		if last := p.run(b, "logs", "db", "--tail=1"); !strings.HasSuffix(last, fmt.Sprintln(lines)) {
			return fmt.Errorf("it is %q", last)
		}
		return nil
	})
	commands := map[string]string{"cat": "exec db -- cat /dev/shm/log", "logs": "logs db", "since": "logs db --since=1h"}
	daemonCPU, allCPU := map[string]time.Duration{}, map[string]time.Duration{}
	for b.Loop() {
		for name, args := range commands {
			before := cpuOf(b, c.hosts())
			for range repeats {
				client := p.stream(b, nil, lines*lineBytes, strings.Fields(args)...).ProcessState
				allCPU[name] += client.UserTime() + client.SystemTime()
			}
			used := cpuOf(b, c.hosts()) - before
			daemonCPU[name] += used
			allCPU[name] += used
		}
	}
	b.ReportMetric(1000*daemonCPU["cat"].Seconds()/float64(b.N*repeats), "cat-cpu-ms")
	b.ReportMetric(1000*allCPU["cat"].Seconds()/float64(b.N*repeats), "cat-with-client-cpu-ms")
	for _, name := range []string{"logs", "since"} {
		b.ReportMetric(daemonCPU[name].Seconds()/daemonCPU["cat"].Seconds(), name+"-times-cat")
		b.ReportMetric(allCPU[name].Seconds()/allCPU["cat"].Seconds(), name+"-with-client-times-cat")
	}
}

// BenchmarkFollow follows a container that writes over 100,000 lines of 100 bytes a second, through several
// rotations. Every byte must arrive. It reports the rate that was written, and how long after its end the client had all.
func BenchmarkFollow(b *testing.B) {
	const lines, lineBytes, bursts = 1_000_000, 100, 100
	c := newCluster(b, 1, steadyConfig)
	p := emptySpace(b, c, "follow")
	for b.Loop() {
		script := fmt.Sprintf("seq -f %%0%dg %d >/dev/shm/burst; sleep 2; date +%%s%%N >/dev/termination-log; "+
			"for i in $(seq %d); do sleep 0.085 & cat /dev/shm/burst; wait; done; date +%%s%%N >>/dev/termination-log",
			lineBytes-1, lines/bursts, bursts)
		pod := podWithShell("db", "w1", fmt.Sprintf("command: [/usr/bin/sh, -c, %q]", strings.ReplaceAll(script, "$(", "$$(")))
		p.apply(b, strings.Replace(pod, "spec:", "spec:\n  restartPolicy: Never", 1))
		p.run(b, "wait", "--for=condition=Ready", "pod/db", "--timeout=300s")
		p.stream(b, nil, lines*lineBytes, "logs", "-f", "db")
		received := time.Now()
		p.run(b, "wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/db", "--timeout=300s")
		var began, ended int64
		_, err := fmt.Sscan(c.pod(b, p.namespace, "db").Status.ContainerStatuses[0].State.Terminated.Message, &began, &ended)
		noError(b, err)
		b.ReportMetric(lines/time.Duration(ended-began).Seconds(), "written-lines/s")
		b.ReportMetric(float64(received.Sub(time.Unix(0, ended)).Milliseconds()), "behind-ms")
		p.run(b, "delete", "pod", "db")
	}
}

// BenchmarkTop reports the time of `top nodes` while one of two agents is killed or frozen, and while both run.
// The autoscaler asks the agents in the same way. It also times `doctor` and `postmortem`, except beside the frozen agent.
func BenchmarkTop(b *testing.B) {
	c := newCluster(b, 2, configWithGrace(10*time.Minute)) // the node stays Ready
	p, agent := c.sheepctl(b), c.workers[1].Daemon
	awaitBoth := func() {
		c.await(b, time.Minute, "the usage of both nodes", func(context.Context) error {
			if out, code := p.try(b, "", "top", "nodes", "--no-headers"); code != 0 || strings.Contains(out, "unknown") {
				return fmt.Errorf("top: %s", out)
			}
			return nil
		})
	}
	took := map[string]time.Duration{}
	top := func(state string, wantUnknown int) {
		var out string
		took[state] += timeOf(func() { out = p.run(b, "top", "nodes", "--no-headers") })
		rows := strings.Split(strings.TrimSpace(out), "\n")
		unknown := slices.DeleteFunc(rows, func(row string) bool { return !strings.Contains(row, "<unknown>") })
		if len(unknown) != wantUnknown || !strings.Contains(out, "Mi") {
			b.Fatalf("with a %s agent:\n%s", state, out)
		}
	}
	// The lab has no upstream DNS server, for which doctor waits in both states.
	gather := func(state string) {
		for _, command := range []string{"doctor", "postmortem"} {
			var out string
			took[state+"-"+command] += timeOf(func() { out, _ = p.try(b, "", command) }) // a finding or no pod is a failure
			if state == "killed" && !strings.Contains(out, c.workers[1].Name) {
				b.Fatalf("%s does not name the node without an agent:\n%s", command, out)
			}
		}
	}
	for b.Loop() {
		awaitBoth()
		top("running", 0)
		gather("running")
		noError(b, agent.Signal(syscall.SIGSTOP))
		top("frozen", 1)
		noError(b, agent.Kill())
		top("killed", 1)
		gather("killed")
		noError(b, agent.Start())
	}
	for state, sum := range took {
		b.ReportMetric(1000*sum.Seconds()/float64(b.N), state+"-ms")
	}
}

// BenchmarkIdleTraffic counts what three servers without nodes or clients send, in their network namespaces.
// That includes the Ethernet, IP and TCP headers. Each iteration takes 10 s.
func BenchmarkIdleTraffic(b *testing.B) {
	c := newCluster(b, 0, usualConfig)
	<-time.After(15 * time.Second) // until the detector and the controllers are idle
	bytesBefore, packetsBefore := sentBy(b, c.servers)
	for b.Loop() {
		<-time.After(10 * time.Second)
	}
	sent, packets := sentBy(b, c.servers)
	b.ReportMetric(float64(sent-bytesBefore)/1e9/(b.Elapsed().Hours()/24), "GB/day")
	b.ReportMetric(float64(packets-packetsBefore)/b.Elapsed().Seconds(), "packets/s")
}

func sentBy(b *testing.B, hosts []*daemons.Host) (sent, packets int64) {
	for _, h := range hosts {
		table, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", h.PID()))
		noError(b, err)
		for line := range strings.Lines(string(table)) {
			device, counters, isRow := strings.Cut(strings.TrimSpace(line), ":")
			if !isRow || device == "lo" {
				continue
			}
			const receiveColumns = 8
			var deviceBytes, devicePackets int64
			_, err := fmt.Sscan(strings.Join(strings.Fields(counters)[receiveColumns:], " "), &deviceBytes, &devicePackets)
			noError(b, err)
			sent, packets = sent+deviceBytes, packets+devicePackets
		}
	}
	return sent, packets
}

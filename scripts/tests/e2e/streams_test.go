package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

var (
	streamBytes = flag.Int("stream.bytes", 2<<20, "size of each stream of TestSlowStreams")
	streamRate  = flag.Int("stream.rate", 500_000, "bytes a second that its readers take")
)

// slowSink takes -stream.rate bytes a second.
type slowSink struct{ got []byte }

func (s *slowSink) Write(p []byte) (int, error) {
	<-time.After(time.Duration(len(p)) * time.Second / time.Duration(*streamRate))
	s.got = append(s.got, p...)
	return len(p), nil
}

var streamProtocols = []string{"websocket", "spdy"}

func (p *clientProgram) over(protocol, stdin, args string) *exec.Cmd {
	cmd := p.command(stdin, strings.Fields(args)...)
	for _, name := range []string{"KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "KUBECTL_PORT_FORWARD_WEBSOCKETS"} {
		cmd.Env = append(cmd.Env, fmt.Sprintf("%s=%t", name, protocol == "websocket"))
	}
	return cmd
}

func streamPod(name, command, more string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers: [{name: c, image: %s, args: [%s, "%d"]%s}]
---
`, name, toolsRef, command, *streamBytes, more)
}

const listening = ", readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}"

// TestSlowStreams compares every byte of each kind of stream behind a slow reader.
//
//gate:ci a finished pod's output was cut off
func TestSlowStreams(t *testing.T) {
	c := sharedCluster(t)
	const once = ", stdin: true, stdinOnce: true"
	p := space(t, c, "slow", streamPod("db", "serve-dump", listening)+streamPod("websocket", "dump-on-input", once)+streamPod("spdy", "dump-on-input", once))
	data := make([]byte, *streamBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // it never fails
	sum := sha256.Sum256(data)
	var wg sync.WaitGroup
	defer wg.Wait()
	check := func(protocol, stdin, args string, want []byte) {
		wg.Go(func() {
			var out slowSink
			var errs bytes.Buffer
			cmd := p.over(protocol, stdin, args)
			cmd.Stdout, cmd.Stderr = &out, &errs
			if err := p.machine.Run(cmd); err != nil || !bytes.Equal(out.got, want) {
				t.Errorf("%s %s: %d of %d bytes, %v\n%s", protocol, args, len(out.got), len(want), err, &errs)
			}
		})
	}
	check("", "", "logs -f spdy", data)
	check("", "", "get --raw /api/v1/namespaces/slow/pods/db:8080/proxy/dump", data)
	for i, protocol := range streamProtocols {
		check(protocol, "", fmt.Sprint("exec db -- /tools dump ", len(data)), data)
		check(protocol, string(data), fmt.Sprint("exec -i db -- /tools slow-sum ", *streamRate), sum[:])
		check(protocol, "go", "attach -qi "+protocol, data)
		p.background(t, p.over(protocol, "", fmt.Sprintf("port-forward db %d:8080", 18180+i)), "port-forward").await(t, "Forwarding from 127")
		conn, err := c.desk.Dial(t.Context(), "tcp", fmt.Sprint("127.0.0.1:", 18180+i))
		if err != nil {
			t.Fatal(err)
		}
		wg.Go(func() {
			defer conn.Close()
			fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
			var out slowSink
			if _, err := io.Copy(&out, conn); err != nil || !bytes.HasSuffix(out.got, data) {
				t.Errorf("%s port-forward: %d of %d bytes, %v", protocol, len(out.got), len(data), err)
			}
		})
	}
	if out, code := p.try(t, "", "get", "--raw", "/api/v1/namespaces/slow/pods/db:8080/proxy/reset"); code == 0 {
		t.Errorf("exit code 0 after %d bytes of a response that the pod reset", len(out))
	}
}

// TestCopyAndLongLines copies with the machine's own tar, by clients of both ages.
func TestCopyAndLongLines(t *testing.T) {
	c := sharedCluster(t)
	var mounts, volumes string
	for _, dir := range []string{"usr", "lib", "lib64"} {
		if _, err := os.Stat("/" + dir); err == nil {
			mounts += fmt.Sprintf("{name: %s, mountPath: /%[1]s, readOnly: true},", dir)
			volumes += fmt.Sprintf("{name: %s, hostPath: {path: /%[1]s}},", dir)
		}
	}
	pod := streamPod("db", "cat", ", stdin: true, volumeMounts: ["+mounts+"]")
	space(t, c, "copy", strings.Replace(pod, "---", "  volumes: ["+volumes+"]", 1))
	data, from := make([]byte, 8<<20), filepath.Join(t.TempDir(), "from")
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // it never fails
	if err := os.WriteFile(from, data, 0o600); err != nil {
		t.Fatal(err)
	}
	for name, client := range map[string]func(testing.TB) *clientProgram{"sheepctl": c.sheepctl, "kubectl": c.kubectl} {
		t.Run(name, func(t *testing.T) {
			p, back := client(t), filepath.Join(t.TempDir(), "back")
			p.namespace = "copy"
			p.run(t, "cp", from, "db:/dev/shm/"+name)
			p.run(t, "cp", "db:/dev/shm/"+name, back)
			if got, err := os.ReadFile(back); err != nil || !bytes.Equal(got, data) {
				t.Errorf("%d of %d bytes, %v", len(got), len(data), err)
			}
			line := strings.Repeat(name[:1], 40000) + "\n"
			if out, code := p.try(t, "first\n"+line, "attach", "-i", "db"); code != 0 {
				t.Fatalf("attach: %.200s", out)
			}
			c.await(t, 10*time.Second, "the long line", func(context.Context) error {
				if out := p.run(t, "logs", "db", "--tail=1"); out != line {
					return fmt.Errorf("%d bytes", len(out))
				}
				return nil
			})
		})
	}
}

// TestBrokenStreamsFail ends each process on a stream's path. No client may exit with 0.
func TestBrokenStreamsFail(t *testing.T) {
	c := ownCluster(t, 1)
	p, server, agent := c.sheepctl(t), c.servers[0].Daemon, c.workers[0].Daemon
	p.apply(t, streamPod("db", "serve-dump", listening)+streamPod("shell", "cat", ", stdin: true"))
	p.run(t, "wait", "--for=condition=Ready", "pod", "--all", "--timeout=300s")
	for _, fault := range []struct {
		name string
		do   func() error
	}{
		{"server killed", server.Kill},
		{"server stopped", func() error { err := server.Signal(syscall.SIGTERM); <-server.Done(); return err }},
		{"agent killed", agent.Kill},
		{"agent stopped", func() error { err := agent.Signal(syscall.SIGTERM); <-agent.Done(); return err }},
		{"shim killed", func() error { return signalShims(c.workers[0], syscall.SIGKILL) }},
	} {
		c.restore(t)
		via := "--server=https://" + c.servers[0].IP + ":" + port + " "
		c.await(t, 30*time.Second, "the agent's stream", func(context.Context) error {
			return p.machine.Run(p.over("", "", via+"exec db -- /tools exit 0"))
		})
		var clients []*background
		start := func(protocol, args, greeting string) {
			cmd := p.over(protocol, "", via+args)
			cmd.Stdin = nil
			in, err := cmd.StdinPipe() // it stays open
			if err != nil {
				t.Fatal(err)
			}
			fmt.Fprintln(in, "ready")
			b := p.background(t, cmd, protocol+" "+args)
			b.await(t, greeting)
			clients = append(clients, b)
		}
		network := fault.name != "shim killed" // connections to a pod do not pass its shim
		for _, protocol := range streamProtocols {
			start(protocol, "exec db -- /tools sleep", "ready")
			start(protocol, "attach -qi shell", "ready")
			if network {
				start(protocol, "port-forward db :8080", "Forwarding")
			}
		}
		start("", "logs -f shell", "ready")
		if network {
			start("", "get --raw /api/v1/namespaces/default/pods/db:8080/proxy/hang", "ready")
		}
		if err := fault.do(); err != nil {
			t.Fatal(err)
		}
		for _, b := range clients {
			if b.end(t) == 0 {
				t.Errorf("%s: %s: exit code 0", fault.name, b.name)
			}
			out, _ := b.output()
			t.Logf("%s: %s: %s", fault.name, b.name, out[strings.LastIndex(strings.TrimSpace(out), "\n")+1:])
		}
	}
}

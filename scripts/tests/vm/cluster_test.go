package vm

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// deskIP is the test's own address in the network of the virtual machines.
const deskIP = "10.99.0.1"

// cluster is three virtual machines with agents, and three servers, all at default settings. The servers run in
// namespaces, because under emulation they would take all CPU time. Each shares the power of one virtual machine.
type cluster struct {
	*machine
	desk   *machines.Machine
	guests []*guest
}

// guest is one virtual machine. Its disks outlast its power.
type guest struct {
	c        *cluster
	name, ip string
	server   *daemons.Server
	api      coreclient.CoreV1Interface

	mu     sync.Mutex // held during a command
	qemu   *exec.Cmd  // nil while it is off
	input  io.Writer
	output *bufio.Reader
}

// newCluster gives all nodes the image of an archive.
func newCluster(t *testing.T, image string) *cluster {
	t.Helper()
	testenv.Root(t)
	c := &cluster{machine: newMachine(t, "testdata/replicas/init")}
	c.run(t, "cp", "-a", filepath.Join(filepath.Dir(testenv.Fetched(t, "node/complete")), "root"), c.path("root"))
	c.run(t, "scripts/programs", c.path("root/usr/bin"))
	copyFile(t, "testdata/replicas/init", c.path("root/init"))
	restic := testenv.Program(t, "restic")
	copyFile(t, restic, c.path("root/usr/bin/restic"))
	c.run(t, "mkfs.ext4", "-q", "-O", "^has_journal", "-d", c.path("root"), c.path("root.disk"), "900M")
	c.run(t, c.path("root/usr/bin/sheepctl"), "image", "import", "--data-dir", c.path("data"), image)
	lab, err := machines.New()
	check(t, err)
	t.Cleanup(func() { check(t, lab.Close()) })
	c.desk, err = lab.Add("desk", 1)
	check(t, err)
	c.network(t, "ip link add switch type bridge", "brctl addif switch eth0", "ip address flush dev eth0", "ip address add "+deskIP+"/24 dev switch", "ip link set switch up")
	for i, name := range []string{"a", "b", "c"} {
		g := &guest{c: c, name: name, ip: fmt.Sprint("10.99.0.", i+11)}
		host, err := lab.Add("server-"+name, byte(i+21))
		check(t, err)
		g.server = daemons.NewServer(c.path("root/usr/bin/shepherd"), c.dir, "server-"+name, host.IP+":9876")
		g.server.Machine = host
		c.guests = append(c.guests, g)
		c.network(t, "tunctl -t tap-"+name, "brctl addif switch tap-"+name, "ip link set tap-"+name+" up")
		c.run(t, "mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", "-d", c.path("data"), c.path(name+".data"), "2G")
		g.replaceDisk(t)
		t.Cleanup(func() {
			g.powerOff(t)
			if t.Failed() {
				log, err := os.ReadFile(c.path(name + ".log"))
				t.Logf("the end of the log of %s (%v):\n%s", name, err, log[max(0, len(log)-8000):])
			}
		})
	}
	c.install(t)
	return c
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// await polls more and more slowly, because the guests need the CPU.
func await(t *testing.T, what string, try func() error) {
	t.Helper()
	start := time.Now()
	for err := try(); err != nil; err = try() {
		if time.Since(start) > 4*time.Minute {
			t.Fatalf("%s: %v", what, err)
		}
		<-time.After(100*time.Millisecond + time.Since(start)/50)
	}
	t.Logf("%s %s, after %v", time.Now().Format(time.TimeOnly), what, time.Since(start).Round(100*time.Millisecond))
}

func (c *cluster) network(t *testing.T, commands ...string) {
	t.Helper()
	for _, command := range commands {
		if out, err := c.onDesk(exec.Command(c.path("bin/busybox"), strings.Fields(command)...)); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
}

func (c *cluster) onDesk(cmd *exec.Cmd) (string, error) {
	var out strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &out
	err := c.desk.Run(cmd)
	return out.String(), err
}

// try runs sheepctl on the desk.
func (c *cluster) try(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, c.path("root/usr/bin/sheepctl"), args...)
	cmd.Env = []string{"KUBECONFIG=" + c.path("kubeconfig"), "HOME=" + c.dir, "PATH=" + os.Getenv("PATH")}
	out, err := c.onDesk(cmd)
	if err != nil {
		err = fmt.Errorf("sheepctl %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return out, err
}

func (c *cluster) sheepctl(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.try(args...)
	check(t, err)
	return out
}

func (c *cluster) install(t *testing.T) {
	t.Helper()
	first := c.guests[0].server
	check(t, first.Join(t.Context(), nil))
	for _, g := range c.guests[1:] {
		check(t, g.server.Join(t.Context(), first))
	}
	c.powerOn(t, c.guests...)
	c.connect(t)
	token, err := os.ReadFile(first.Token("agent"))
	check(t, err)
	for _, g := range c.guests {
		g.run(t, fmt.Sprintf("cd /var/lib/shepherd && umask 077 && echo %s >agent.token && echo --join %s --token-file $PWD/agent.token >agent.args", bytes.TrimSpace(token), first.Address))
	}
	await(t, "all nodes are ready", func() error {
		_, err := c.try("wait", "--for=condition=Ready", "node/a", "node/b", "node/c", "--timeout=30s")
		return err
	})
	for _, g := range c.guests {
		g.run(t, "sync")
	}
}

// connect takes the first server's kubeconfig, once that names all servers.
func (c *cluster) connect(t *testing.T) {
	t.Helper()
	await(t, "all servers have joined", func() error {
		text, err := os.ReadFile(filepath.Join(c.guests[0].server.Dir, "admin.kubeconfig"))
		for _, g := range c.guests {
			if err == nil && !bytes.Contains(text, []byte(g.server.Address)) {
				err = errors.New("the kubeconfig lacks " + g.server.Address)
			}
		}
		return errors.Join(err, os.WriteFile(c.path("kubeconfig"), text, 0o600))
	})
	for _, g := range c.guests {
		config, err := g.server.Config()
		check(t, err)
		config.Dial = c.desk.Dial
		g.api, err = coreclient.NewForConfig(config)
		check(t, err)
	}
}

// call tries the servers that have power, until one responds.
func call[T any](c *cluster, request func(context.Context, coreclient.CoreV1Interface) (T, error)) (result T, err error) {
	err = errors.New("no machine has power")
	for _, g := range c.guests {
		if g.qemu == nil {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		result, err = request(ctx, g.api)
		cancel()
		if err == nil {
			break
		}
	}
	return result, err
}

func (c *cluster) guest(name string) *guest { return c.guests[name[0]-'a'] }

// powerOn boots machines side by side, and waits for their shells.
func (c *cluster) powerOn(t *testing.T, guests ...*guest) {
	t.Helper()
	for _, g := range guests {
		check(t, g.server.Machine.Plug())
		if !g.server.Running() {
			check(t, g.server.Start())
		}
		drive := func(id, file string) string {
			return "if=none,format=raw,cache=unsafe,id=" + id + ",file=" + c.path(file)
		}
		g.qemu = c.qemu(context.Background(), "-smp", "1", "-m", "900",
			"-drive", drive("root", "root.disk")+",snapshot=on", "-device", "nvme,serial=root,drive=root",
			"-drive", drive("data", g.name+".data"), "-device", "virtio-blk,drive=data", "-drive", drive("copies", g.name+".copies"), "-device", "virtio-blk,drive=copies",
			"-netdev", "tap,id=net,script=no,downscript=no,ifname=tap-"+g.name, "-device", "virtio-net,romfile=,netdev=net,mac=52:54:00:00:00:0"+g.name,
			"-chardev", "file,id=log,append=on,path="+c.path(g.name+".log"),
			"-append", kernelArgs+" loglevel=7 tsc=reliable root=/dev/nvme0n1 rw rootwait init=/init NAME="+g.name+" IP="+g.ip)
		g.qemu.Args = append([]string{g.qemu.Args[0], "-serial", "chardev:log"}, g.qemu.Args[1:]...)
		g.qemu.Env, g.qemu.Stderr = append(g.qemu.Env, "TMPDIR="+c.dir), os.Stderr
		g.qemu.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		input, errIn := g.qemu.StdinPipe()
		output, errOut := g.qemu.StdoutPipe()
		check(t, errors.Join(errIn, errOut, c.desk.Start(g.qemu)))
		check(t, syscall.Setpriority(syscall.PRIO_PGRP, g.qemu.Process.Pid, 5)) // the servers' timeouts are not meant for a host this busy
		g.input, g.output = input, bufio.NewReader(output)
	}
	for _, g := range guests {
		_, err := g.response()
		check(t, err)
	}
}

// powerOff loses what the guest has not handed to its disks.
func (g *guest) powerOff(t *testing.T) {
	t.Helper()
	if g.qemu == nil {
		return
	}
	check(t, errors.Join(g.server.Machine.Unplug(), g.qemu.Process.Kill(), g.server.Kill()))
	if err := g.qemu.Wait(); !errors.As(err, new(*exec.ExitError)) {
		t.Errorf("machine %s: %v", g.name, err)
	}
	g.qemu = nil
}

// replaceDisk gives a machine that is off an empty disk for its copies.
func (g *guest) replaceDisk(t *testing.T) {
	t.Helper()
	g.c.run(t, "mkfs.ext4", "-qF", "-E", "lazy_itable_init=0,lazy_journal_init=0", g.c.path(g.name+".copies"), "1G")
}

// try runs one line in the machine's shell. It needs no network.
func (g *guest) try(line string) (string, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if _, err := fmt.Fprintln(g.input, line); err != nil {
		return "", err
	}
	out, err := g.response()
	if err != nil {
		err = fmt.Errorf("%s# %s: %w\n%s", g.name, line, err, out)
	}
	return out, err
}

func (g *guest) response() (out string, err error) {
	for {
		line, err := g.output.ReadString('\n')
		if err != nil {
			return out, err
		}
		if code, last := strings.CutPrefix(strings.TrimSpace(line), "@@"); last && code == "0" {
			return out, nil
		} else if last {
			return out, errors.New("exit code " + code)
		}
		out += line
	}
}

func (g *guest) run(t *testing.T, line string) string {
	t.Helper()
	out, err := g.try(line)
	check(t, err)
	return strings.TrimSpace(out)
}

// killAgent keeps it down until startAgent.
func (g *guest) killAgent(t *testing.T) {
	t.Helper()
	g.run(t, "touch /run/hold; kill -9 $(cat /run/agent.pid)")
}

func (g *guest) startAgent(t *testing.T) {
	t.Helper()
	g.run(t, "rm /run/hold")
}

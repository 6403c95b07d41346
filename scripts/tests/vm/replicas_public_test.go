//go:build soak

package vm

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const diary = `apiVersion: v1
kind: Pod
metadata: {name: diary}
spec:
  volumes: [{name: data, persistentVolumeClaim: {claimName: diary}}]
  containers:
  - name: main
    image: test/databases:1
    command: [sh, -ec, 'while busybox sleep 1; do busybox yes private-row | busybox head -c 64k >/data/file; busybox sync; echo done; done']
    volumeMounts: [{name: data, mountPath: /data}]
`

// TestReplicasOnPublicAddresses gives the nodes WireGuard while a pod writes to real DRBD, and captures their switch.
//
//gate:release databases
func TestReplicasOnPublicAddresses(t *testing.T) {
	testenv.Long(t)
	d := &databases{cluster: newCluster(t, testenv.Fetched(t, "databases.tar"))}
	const module = "/lib/modules/$(uname -r)/kernel/drivers/net/wireguard/wireguard.ko"
	// This comes first, because all agents use the module as soon as one node has a public address.
	for _, g := range d.guests {
		g.run(t, "mv "+module+" /run && if [ -e /sys/module/wireguard ]; then rmmod wireguard; fi") // lost probes load it
	}
	for i, g := range d.guests {
		ip := fmt.Sprint("203.0.113.", i+1)
		g.run(t, fmt.Sprintf("ip address add %s/24 dev eth0 && echo --node-ip %[1]s >>/var/lib/shepherd/agent.args", ip))
		g.run(t, "kill $(cat /run/agent.pid)")
		d.sheepctl(t, "wait", "node/"+g.name, "--for=jsonpath={.status.addresses[0].address}="+ip, "--timeout=5m")
	}
	d.createClaim(t, "diary")
	check(t, os.WriteFile(d.path("diary.yaml"), []byte(diary), 0o600))
	d.sheepctl(t, "apply", "-f", d.path("diary.yaml"))
	d.sheepctl(t, "wait", "pod/diary", "--for=condition=Ready", "--timeout=5m")
	inSync := func(r *replica.Record) bool {
		return r.Primary != "" && r.Copies[0].State == replica.Current && r.Copies[1].State == replica.Current
	}
	volume := &ledger{app: "diary", claim: "diary"}
	primary := d.guest(d.awaitRecord(t, volume, "in sync", inSync).Primary)
	const countConnections = "dmesg | grep -c 'drbd.*Handshake successful'"
	connections := primary.run(t, countConnections)
	d.awaitEncryption(t, false)

	for _, g := range d.guests {
		g.run(t, "mv /run/wireguard.ko "+module)
	}
	d.awaitEncryption(t, true)
	if now := primary.run(t, countConnections); now != connections {
		t.Errorf("DRBD has connected %s times, and %s times before the tunnel", now, connections)
	}
	wantText(t, primary.run(t, "cat /proc/drbd"), "cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate")
	const countFragments = "awk '/^Ip: [0-9]/ {print $NF}' /proc/net/snmp"
	fragments := primary.run(t, countFragments)
	d.captureWrites(t)
	if now := primary.run(t, countFragments); now != fragments {
		t.Errorf("the primary keeps sending fragments: %s, and %s before", now, fragments)
	}
}

// awaitEncryption requires doctor and the capture to agree.
func (d *databases) awaitEncryption(t *testing.T, want bool) {
	t.Helper()
	await(t, fmt.Sprint("doctor finds encryption: ", want), func() error {
		out, _ := d.try("doctor") // it has other findings too
		if fails := strings.Contains(out, "without encryption") && strings.Contains(out, "9877"); fails == want {
			return errors.New(out)
		}
		return nil
	})
	if readable := bytes.Contains(d.captureWrites(t), []byte("private-row\nprivate-row")); readable == want {
		t.Errorf("the volume's data is readable on the link: %t", readable)
	}
}

// captureWrites returns the frames on the switch while the pod completes some writes.
func (d *databases) captureWrites(t *testing.T) (frames []byte) {
	t.Helper()
	socket := d.packetSocket(t)
	defer unix.Close(socket)
	writes := func() int { return strings.Count(d.sheepctl(t, "logs", "diary"), "done") }
	before := writes()
	await(t, "more writes", func() error {
		if now := writes(); now < before+3 {
			return fmt.Errorf("%d after %d", now, before)
		}
		return nil
	})
	for frame := make([]byte, 1<<17); ; {
		n, err := unix.Read(socket, frame)
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		check(t, err)
		frames = append(frames, frame[:n]...)
	}
	if len(frames) < 2*64<<10 {
		t.Fatalf("the capture has only %d bytes", len(frames))
	}
	return frames
}

// packetSocket receives from all interfaces of the desk.
func (c *cluster) packetSocket(t *testing.T) (socket int) {
	t.Helper()
	const allProtocols = unix.ETH_P_ALL << 8 // in network byte order
	desk, err := netns.GetFromPid(c.desk.PID())
	check(t, err)
	defer desk.Close()
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with this goroutine
		err := netns.Set(desk)
		if err == nil {
			socket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, allProtocols)
		}
		done <- err
	}()
	check(t, <-done)
	check(t, unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 256<<20))
	return socket
}

//go:build soak

package lifecycle

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// guest is a host in QEMU, with a kernel of its own. Its scripts run through the laptop's ssh.
type guest struct {
	*host
	// emulator is QEMU, with its arguments for the CPU, the memory, the disk's controller and the kernel.
	emulator []string
	options  string        // of the kernel
	off      chan struct{} // closed while it has no power
}

// usePC makes the guest an x86-64 machine. The directory has QEMU's packages, and the command starts it.
func (g *guest) usePC(dir string, command ...string) {
	g.emulator = append(command, "-cpu", "qemu64,+rdrand", "-L", dir+"/usr/share/qemu", "-L", dir+"/usr/share/seabios")
	g.options = fmt.Sprint("console=ttyS0 no_timer_check tsc=reliable tsc_early_khz=", tscKHz(g.t))
}

// addGuest returns a small blank machine that is off.
func (s *site) addGuest(name string, number byte) *guest {
	g := s.plugGuest(name, number)
	g.makeDisk("testdata/mkdisk", testenv.Fetched(s.t, "systemd/root"), s.laptop.ok("cat .ssh/id_ed25519.pub"), work+"/restic")
	dir := testenv.Fetched(s.t, "machine")
	kernels, err := filepath.Glob(dir + "/boot/vmlinuz-*")
	must(s.t, err)
	libraries := fmt.Sprintf("LD_LIBRARY_PATH=%s/usr/lib/x86_64-linux-gnu:%[1]s/lib/x86_64-linux-gnu", dir)
	g.usePC(dir, "env", libraries, dir+"/usr/bin/qemu-system-x86_64")
	g.emulator = append(g.emulator, "-m", "1500", "-device", "nvme,serial=root,drive=root", "-kernel", kernels[0])
	g.options += " root=/dev/nvme0n1 rootflags=noinit_itable"
	s.admit(g, "root")
	return g
}

// plugGuest returns a machine without a disk or an emulator. It takes the address of a lab machine, which becomes its cable.
func (s *site) plugGuest(name string, number byte) *guest {
	t := s.t
	m, err := s.lab.Add(name, number)
	must(t, err)
	g := &guest{host: &host{Machine: m, t: t, disk: t.TempDir(), powerOff: func() {}}, off: make(chan struct{})}
	close(g.off)
	t.Cleanup(func() { g.powerOff() })
	must(t, m.Run(exec.Command(testenv.Fetched(t, "machine/bin/busybox"), "sh", "-ec", `ip address flush dev eth0; tunctl -t tap
		brctl addbr cable; brctl addif cable eth0; brctl addif cable tap; ip link set tap up; ip link set cable up`)))
	s.hosts[name] = g.host
	return g
}

// makeDisk runs a script that makes the disk from a base directory, and leaves the SSH host key beside it.
func (g *guest) makeDisk(script, base string, more ...string) {
	mkdisk := exec.Command(script, append([]string{base, g.disk, g.Name, g.IP}, more...)...)
	if out, err := mkdisk.CombinedOutput(); err != nil {
		g.t.Fatalf("make the disk of %s: %v\n%s", g.Name, err, out)
	}
}

// admit lets the laptop log in to the guest. A user other than root runs the test's scripts with sudo.
func (s *site) admit(g *guest, user string) {
	hostKey, err := os.ReadFile(g.disk + "/key")
	must(s.t, err)
	s.laptop.ok(fmt.Sprintf(`printf '%%s\n' 'Host %s %s' 'HostName %[2]s' 'HostKeyAlias %[1]s' 'User %[4]s' 'ConnectTimeout 20' \
		'ServerAliveInterval 10' >>.ssh/config; echo '%[1]s %[3]s' >>.ssh/known_hosts`, g.Name, g.IP, hostKey, user))
	shell := "sh -e"
	if user != "root" {
		shell = "sudo " + shell
	}
	g.remote = func(script string) (string, error) {
		return s.laptop.try(fmt.Sprintf("ssh %s %s <<'END OF SCRIPT'\n{\n%s\n} </dev/null\nEND OF SCRIPT", g.Name, shell, script))
	}
}

func (g *guest) isOff() error {
	select {
	case <-g.off:
		return nil
	default:
		return errors.New(g.Name + " is still on")
	}
}

// powerOn does nothing to a machine that is on, and does not wait for the boot.
func (g *guest) powerOn() {
	if g.isOff() != nil {
		return
	}
	qemu := exec.Command(g.emulator[0], g.emulator[1:]...)
	qemu.Args = append(qemu.Args, "-accel", "tcg,thread=single", "-nodefaults", "-display", "none",
		"-chardev", "file,id=log,append=on,path="+g.disk+"/console", "-serial", "chardev:log",
		"-drive", "if=none,id=root,format=raw,cache=unsafe,file="+g.disk+"/disk",
		"-netdev", "tap,id=net,script=no,downscript=no,ifname=tap",
		"-device", "virtio-net,romfile=,netdev=net,mac=52:54:00:00:00:0"+g.Name,
		"-append", g.options+" rw rootwait net.ifnames=0 quiet loglevel=5 mitigations=off cryptomgr.notests "+
			"init_on_alloc=0 norandmaps nokaslr") // at fixed addresses, code is translated once
	qemu.Stderr = os.Stderr
	qemu.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // a starved guest would count as a lost machine
	must(g.t, g.Start(qemu))
	off := make(chan struct{})
	go func() {
		defer close(off)
		_ = qemu.Wait() // it may be killed, and prints its own errors
	}()
	g.off = off
	g.powerOff = func() {
		_ = qemu.Process.Kill() // it may have ended
		<-off
	}
}

// tscKHz is the rate of the host's TSC, which a guest shares. On a busy host, its own calibration can be ten times off.
func tscKHz(t *testing.T) int {
	info, err := os.ReadFile("/proc/cpuinfo")
	must(t, err)
	_, text, _ := strings.Cut(string(info), "bogomips")
	var bogomips float64
	_, err = fmt.Sscanf(text, " : %f", &bogomips)
	must(t, err)
	return int(bogomips * 500)
}

func (g *guest) logConsole(t *testing.T) {
	log, err := os.ReadFile(g.disk + "/console")
	t.Logf("the end of the console of %s (%v):\n%s", g.Name, err, log[max(0, len(log)-4000):])
}

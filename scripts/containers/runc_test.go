package containers

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unsafe"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

// The specification follows containerd 2: buildLinuxSpec and linuxContainerMounts in
// internal/cri/server/container_create.go, internal/cri/opts/spec_linux_opts.go, and pkg/oci/mounts.go.
// The masks and the cgroup values are those that a kubelet asks for.

type object = map[string]any

// runc is Debian's program.
type runc struct{ path string }

func (r runc) command(args ...string) *exec.Cmd {
	cmd := exec.Command(r.path, args...)
	cmd.Env = append(os.Environ(), "LD_LIBRARY_PATH="+filepath.Join(filepath.Dir(r.path), "lib"))
	return cmd
}

// stopIgnoringSignals gives runc the signal actions that it has under systemd. It passes ignored signals
// on to its containers, and make, nohup and a shell's background jobs all start programs with some.
func stopIgnoringSignals(t *testing.T) {
	const ignore = 1
	for sig := uintptr(1); sig <= 64; sig++ {
		var action, standard [4]uint64 // struct sigaction, which begins with the handler
		_, _, errno := unix.RawSyscall6(unix.SYS_RT_SIGACTION, sig, 0, uintptr(unsafe.Pointer(&action)), 8, 0, 0)
		if errno == 0 && action[0] == ignore {
			_, _, errno = unix.RawSyscall6(unix.SYS_RT_SIGACTION, sig, uintptr(unsafe.Pointer(&standard)), 0, 8, 0, 0)
		}
		if errno != 0 {
			t.Fatalf("reset signal %d: %v", sig, errno)
		}
	}
}

// output runs a container to its end, and returns what it printed.
func (r runc) output(t *testing.T, c runtime.ContainerConfig) string {
	bundle := t.TempDir()
	for _, dir := range []string{"upper", "work", "rootfs", "shm"} {
		check(t, os.Mkdir(filepath.Join(bundle, dir), 0o755))
	}
	mount := func(source, target, fstype string, flags uintptr, options string) {
		check(t, unix.Mount(source, target, fstype, flags, options))
		t.Cleanup(func() { check(t, unix.Unmount(target, unix.MNT_DETACH)) })
	}
	mount("overlay", bundle+"/rootfs", "overlay", 0, fmt.Sprintf("lowerdir=%s,upperdir=%s/upper,workdir=%[2]s/work", strings.Join(c.RootLayers, ":"), bundle))
	mount("shm", bundle+"/shm", "tmpfs", unix.MS_NOEXEC|unix.MS_NOSUID|unix.MS_NODEV, "mode=1777,size=67108864")
	spec, err := json.Marshal(object{
		"ociVersion": "1.0.2", "hostname": "pod", "root": object{"path": "rootfs", "readonly": c.ReadOnlyRoot},
		"process": r.process(t, c), "mounts": mounts(t, c, bundle), "linux": linux(t, c),
	})
	check(t, err, os.WriteFile(bundle+"/config.json", spec, 0o600))
	// As containerd does, it creates the container with its streams, and then starts it.
	log, streams, err := os.Pipe()
	check(t, err)
	defer log.Close()
	state := "--root=" + bundle + "/state"
	create := r.command(state, "create", "--bundle", bundle, "view")
	create.Stdout, create.Stderr = streams, streams
	if err = errors.Join(create.Run(), streams.Close()); err == nil {
		t.Cleanup(func() { check(t, r.command(state, "delete", "--force", "view").Run()) })
		check(t, r.command(state, "start", "view").Run())
	}
	out, readErr := io.ReadAll(log)
	if err := errors.Join(err, readErr); err != nil {
		t.Fatalf("runc: %v\n%s", err, out)
	}
	return string(out)
}

func (r runc) process(t *testing.T, c runtime.ContainerConfig) object {
	caps := strings.Fields("CAP_CHOWN CAP_DAC_OVERRIDE CAP_FSETID CAP_FOWNER CAP_MKNOD CAP_NET_RAW CAP_SETGID CAP_SETUID CAP_SETFCAP " +
		"CAP_SETPCAP CAP_NET_BIND_SERVICE CAP_SYS_CHROOT CAP_KILL CAP_AUDIT_WRITE")
	if slices.Contains(c.CapDrop, "ALL") {
		caps = []string{}
	}
	for _, name := range c.CapAdd {
		caps = append(caps, "CAP_"+name)
	}
	if c.Privileged {
		caps = r.ownCapabilities(t)
	}
	uid, gid := 0, 0
	if c.User != "" {
		_, err := fmt.Sscanf(c.User, "%d:%d", &uid, &gid)
		check(t, err)
	}
	return object{
		"args": c.Args, "cwd": "/", "env": []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOSTNAME=pod"},
		"user":            object{"uid": uid, "gid": gid, "additionalGids": append([]uint32{uint32(gid)}, c.Groups...)},
		"capabilities":    object{"bounding": caps, "effective": caps, "permitted": caps},
		"noNewPrivileges": !c.AllowPrivilegeEscalation, "oomScoreAdj": c.Resources.OOMScoreAdj,
	}
}

// ownCapabilities names those of this process. runc lists all by their numbers.
func (r runc) ownCapabilities(t *testing.T) (names []string) {
	var features struct {
		Linux struct{ Capabilities []string }
	}
	out, err := r.command("features").Output()
	check(t, err, json.Unmarshal(out, &features))
	for n, name := range features.Linux.Capabilities {
		if has, _ := unix.PrctlRetInt(unix.PR_CAPBSET_READ, uintptr(n), 0, 0, 0); has == 1 { // else the kernel lacks it
			names = append(names, name)
		}
	}
	return names
}

func isV2() bool { return unix.Access("/sys/fs/cgroup/cgroup.controllers", unix.F_OK) == nil }

func mounts(t *testing.T, c runtime.ContainerConfig, bundle string) (out []object) {
	add := func(target, fstype, source, options string) {
		out = append(out, object{"destination": target, "type": fstype, "source": source, "options": strings.Split(options, ",")})
	}
	mode := map[bool]string{true: "ro", false: "rw"}
	cgroup := "nosuid,noexec,nodev,relatime," + mode[!c.Privileged]
	host, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter("/sys/fs/cgroup"))
	check(t, err)
	for option := range strings.SplitSeq(host[0].VFSOptions, ",") {
		if c.Privileged && (option == "nsdelegate" || option == "memory_recursiveprot") { // else the host would lose them
			cgroup += "," + option
		}
	}
	add("/proc", "proc", "proc", "nosuid,noexec,nodev")
	add("/dev", "tmpfs", "tmpfs", "nosuid,strictatime,mode=755,size=65536k")
	add("/dev/pts", "devpts", "devpts", "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5")
	add("/dev/mqueue", "mqueue", "mqueue", "nosuid,noexec,nodev")
	add("/sys", "sysfs", "sysfs", "nosuid,noexec,nodev,"+mode[!c.Privileged])
	add("/sys/fs/cgroup", "cgroup", "cgroup", cgroup)
	add("/dev/shm", "bind", bundle+"/shm", "rbind,rprivate,rw")
	for target, readOnly := range map[string]bool{"/etc/hostname": c.ReadOnlyRoot, "/etc/resolv.conf": c.ReadOnlyRoot, "/etc/hosts": false, c.TerminationLog: false} {
		source := filepath.Join(bundle, filepath.Base(target))
		check(t, os.WriteFile(source, nil, 0o644))
		if target == c.TerminationLog {
			check(t, os.Chmod(source, 0o666))
		}
		add(target, "bind", source, "rbind,rprivate,"+mode[readOnly])
	}
	for _, m := range c.Mounts {
		add(m.Target, "bind", m.Source, "rbind,rprivate,"+mode[m.ReadOnly])
	}
	return out
}

func linux(t *testing.T, c runtime.ContainerConfig) object {
	namespaces := []object{{"type": "pid"}, {"type": "ipc"}, {"type": "uts"}, {"type": "mount"}, {"type": "network"}}
	if isV2() && !c.Privileged {
		namespaces = append(namespaces, object{"type": "cgroup"})
	}
	r := c.Resources
	resources := object{"devices": []object{{"allow": c.Privileged, "access": "rwm"}}}
	cpu := object{"shares": r.CPURequest * 1024 / 1000}
	if resources["cpu"] = cpu; r.CPULimit > 0 {
		cpu["quota"], cpu["period"] = r.CPULimit*100, 100_000
	}
	if r.MemoryLimit > 0 {
		resources["memory"] = object{"limit": r.MemoryLimit, "swap": r.MemoryLimit}
	}
	if isV2() {
		resources["unified"] = object{"memory.oom.group": "1"}
	}
	out := object{"namespaces": namespaces, "resources": resources, "cgroupsPath": "/" + uniqueName()}
	if c.Privileged {
		out["devices"] = hostDevices(t)
		return out
	}
	out["maskedPaths"] = strings.Fields("/proc/asound /proc/acpi /proc/interrupts /proc/kcore /proc/keys /proc/latency_stats /proc/timer_list " +
		"/proc/timer_stats /proc/sched_debug /proc/scsi /sys/firmware /sys/devices/virtual/powercap")
	out["readonlyPaths"] = strings.Fields("/proc/bus /proc/fs /proc/irq /proc/sys /proc/sysrq-trigger")
	return out
}

func hostDevices(t *testing.T) (out []object) {
	check(t, filepath.WalkDir("/dev", func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && slices.Contains([]string{"pts", "shm", "fd", "mqueue"}, d.Name()) {
			return fs.SkipDir
		}
		var st unix.Stat_t
		if err != nil || d.Type()&fs.ModeDevice == 0 || d.Name() == "console" || unix.Lstat(path, &st) != nil { // a loop device may have gone
			return err
		}
		kind := map[uint32]string{unix.S_IFCHR: "c", unix.S_IFBLK: "b"}[st.Mode&unix.S_IFMT]
		out = append(out, object{"path": path, "type": kind, "major": unix.Major(st.Rdev), "minor": unix.Minor(st.Rdev),
			"fileMode": st.Mode & 0o777, "uid": st.Uid, "gid": st.Gid})
		return nil
	}))
	return out
}

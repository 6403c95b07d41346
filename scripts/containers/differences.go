// Package containers compares what a container sees under Shepherd with what it sees under Debian's
// runc, given the specification that a kubelet and containerd's CRI plugin would write.
//
// TestView runs testdata/view in both, and fails on every difference that Differences does not list.
// It uses the cgroup version of its host; scripts/tests/vm runs it on the other one. With the build tag
// soak, TestPrograms runs OpenJDK, buildah and systemd.
package containers

// Difference is a deliberate difference from containerd and runc. The manual prints What and Why.
type Difference struct {
	What, Why string
	// Facts is a regular expression for "CASE FACT: RUNC | SHEPHERD". It is empty if TestView cannot
	// see the difference.
	Facts string
}

// Differences are all that are known.
var Differences = []Difference{
	{
		What: "A container that names no `seccompProfile` gets `RuntimeDefault`. That refuses new namespaces, mounts, keyrings and io_uring, so image builders " +
			"and browser sandboxes fail. The pod gets a DefaultSeccomp event if its log points to that. Set `securityContext.seccompProfile.type: Unconfined`, " +
			"or use a [Localhost profile](pods.md#seccomp-profiles).",
		Why:   "Most kernel exploits need those calls.",
		Facts: `^(default|restricted|tunnel-\S+|read-only-volume) (status Seccomp: 0 \| 2|try create a user namespace:  \| Operation not permitted)$`,
	}, {
		What: "On an upgraded node, a container that names no [AppArmor profile](pods.md#apparmor) may get none.",
		Why:  "An upgrade must not break pods that work.",
	}, {
		What:  "`pids.max` is set; `--container-pids` changes it.",
		Why:   "A fork bomb must not stop the node.",
		Facts: ` cgroup pids.max: max \| \d+$`,
	}, {
		What:  "The soft limit of open files is 65,536, and that of core dumps 0. A program can raise both with `ulimit`.",
		Why:   "containerd passes on its own limits, which vary with its version and unit file.",
		Facts: ` limit (open files: .* \| \d+ \d+|core file size: .* \| 0 \w+)$`,
	}, {
		What:  "With cgroup v1, an unprivileged container has a cgroup namespace, as with v2, unless it mounts the host's `/sys/fs/cgroup`.",
		Why:   "It need not know the host's paths.",
		Facts: `^(default|restricted|unlimited|tunnel-\S+|read-only-volume) namespace cgroup: host \| own$`,
	}, {
		What:  "`/etc/hosts`, `/etc/hostname`, `/etc/resolv.conf` and the termination log share 1 MiB of memory.",
		Why:   "A container must not fill the node's disk through them.",
		Facts: ` mount /(etc/(hosts|hostname|resolv.conf)|dev/termination-log): (\S+ \S+ rw,.* \| tmpfs shepherd-files rw|\S+ \S+ ro,.* \| tmpfs shepherd-files ro),`,
	}, {
		What:  "Masked paths and the directory around the cgroup v1 mounts are read-only. A `readOnly` volume is so with all mounts below it.",
		Why:   "Nothing is meant to be written there.",
		Facts: ` mount /(proc/\w+|sys/firmware|sys/devices/virtual/powercap|sys/fs/cgroup|volume/nested): tmpfs tmpfs .* \| tmpfs tmpfs ro,`,
	}, {
		What: "An exec probe runs below a process named `shepherd-exec`. Its timeout kills all that it has started.",
		Why:  "Its children would stay, as zombies if the first process reaps none.",
	}, {
		What: "Without a device cgroup on the node, mounts are `nodev`, `/dev/null` cannot be touched and `/dev/net/tun` cannot be opened. The agent logs a warning.",
		Why:  "Nothing else keeps a container from the node's disks.",
	},
}

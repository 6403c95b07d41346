package hostcheck

import (
	"errors"
	"fmt"
	"os"
	"runtime"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
)

// kernel checks what pods need.
func (h *Host) kernel(r *finding.Report) {
	var uts unix.Utsname
	err := unix.Uname(&uts)
	release := unix.ByteSliceToString(uts.Release[:])
	r.Check("kernel", "version").Result(errors.Join(err, checkRelease(release)), "Linux "+release, finding.Failed, "install Linux 5.12 or newer")
	_, err = cgroup.Detect()
	r.Check("kernel", "cgroups").Result(err, "the controllers that pods need are available", finding.Failed,
		"mount cgroups at /sys/fs/cgroup; enable a missing controller on the kernel command line, such as cgroup_enable=memory, and reboot")
	r.Check("kernel", "seccomp").Result(trySeccomp(), "filters are supported", finding.Failed, "use a kernel with CONFIG_SECCOMP_FILTER")

	namespaces := isolated(func() error { return nil })
	status, remedy := finding.Failed, "run on the host or in a privileged container; check the sysctls user.max_*_namespaces"
	if os.Geteuid() != 0 {
		status, remedy = finding.Unknown, useSudo
	}
	r.Check("kernel", "namespaces").Result(namespaces, "created mount, network, PID, IPC and UTS namespaces", status, remedy)
	for _, f := range []struct {
		name     string
		try      func() error
		evidence string
		status   finding.Status
		remedy   string
	}{
		{"overlayfs", func() error { return tryOverlay(existing(h.DataDir)) }, "mounted an overlay on the disk of --data-dir", finding.Failed,
			"modprobe overlay; put --data-dir on a writable ext4 or XFS, not on overlayfs or NFS"},
		{"nftables", tryNftables, "loaded rules with NAT, conntrack, fib, numgen and reject", finding.Failed,
			"install the modules of the running kernel (reboot after a kernel upgrade): nf_tables, nft_chain_nat, nft_masq, nft_ct, nft_fib_ipv4, nft_numgen, nft_reject_ipv4"},
		{"veth", tryLink(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "check0"}, PeerName: "check1"}), "created a veth pair", finding.Failed, "modprobe veth"},
		{"wireguard", tryLink(&netlink.Wireguard{LinkAttrs: netlink.LinkAttrs{Name: "check0"}}), "created a WireGuard interface", finding.Warning,
			"modprobe wireguard; without it, all nodes must share a private subnet that forwards pod addresses"},
	} {
		if c := r.Check("kernel", f.name); namespaces != nil {
			c.Add(finding.Unknown, "not tried, because namespaces cannot be created", remedy)
		} else {
			c.Result(isolated(f.try), f.evidence, f.status, f.remedy)
		}
	}
}

func checkRelease(release string) error {
	var major, minor int
	if _, err := fmt.Sscanf(release, "%d.%d", &major, &minor); err != nil {
		return fmt.Errorf("kernel release %q: %w", release, err)
	}
	if major < 5 || major == 5 && minor < 12 {
		return fmt.Errorf("kernel %s is too old", release)
	}
	return nil
}

// trySeccomp passes no filter: a kernel that has filters gets as far as the bad pointer.
func trySeccomp() error {
	if err := unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, 0, 0, 0); !errors.Is(err, unix.EFAULT) {
		return fmt.Errorf("seccomp filters are not available: %v", err)
	}
	return nil
}

// isolated runs try on a thread with namespaces of its own, which end with the thread.
func isolated(try func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		if unix.Gettid() == os.Getpid() { // the main thread never ends, and /proc/self shows its namespaces
			defer runtime.UnlockOSThread()
			done <- isolated(try)
		} else if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWNET | unix.CLONE_NEWPID | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS); err != nil {
			done <- fmt.Errorf("create namespaces: %w", err)
		} else if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
			done <- fmt.Errorf("make mounts private: %w", err)
		} else {
			done <- try()
		}
	}()
	return <-done
}

func tryOverlay(parent string) (err error) {
	dir, err := os.MkdirTemp(parent, ".shepherd-check-*")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	// Relative paths keep commas and colons out of the options. Only this thread moves.
	if err := unix.Chdir(dir); err != nil {
		return fmt.Errorf("enter %s: %w", dir, err)
	}
	for _, name := range []string{"lower", "upper", "work", "root"} {
		if err := os.Mkdir(name, 0o700); err != nil {
			return err
		}
	}
	if err := unix.Mount("overlay", "root", "overlay", 0, "lowerdir=lower,upperdir=upper,workdir=work"); err != nil {
		return fmt.Errorf("mount an overlay in %s: %w", parent, err)
	}
	return errors.Join(os.WriteFile("root/file", nil, 0o600), unix.Unmount("root", unix.MNT_DETACH))
}

func tryLink(link netlink.Link) func() error {
	return func() error {
		if err := netlink.LinkAdd(link); err != nil {
			return fmt.Errorf("create a %s interface: %w", link.Type(), err)
		}
		return nil
	}
}

func tryNftables() error {
	// The library is told the namespace, so that the rules cannot reach the host's from another thread.
	ns, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return err
	}
	defer ns.Close()
	conn, err := nftables.New(nftables.WithNetNSFd(int(ns.Fd())))
	if err != nil {
		return err
	}
	table := conn.AddTable(&nftables.Table{Name: "check", Family: nftables.TableFamilyIPv4})
	nat := conn.AddChain(&nftables.Chain{Name: "nat", Table: table, Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource})
	conn.AddRule(&nftables.Rule{Table: table, Chain: nat, Exprs: []expr.Any{&expr.Masq{}}})
	conn.AddRule(&nftables.Rule{Table: table, Chain: conn.AddChain(&nftables.Chain{Name: "filter", Table: table}), Exprs: []expr.Any{
		&expr.Ct{Register: 1, Key: expr.CtKeySTATE},
		&expr.Fib{Register: 1, FlagDADDR: true, ResultADDRTYPE: true},
		&expr.Numgen{Register: 1, Modulus: 2, Type: unix.NFT_NG_RANDOM},
		&expr.Reject{},
	}})
	if err := conn.Flush(); err != nil {
		return fmt.Errorf("load nftables rules: %w", err)
	}
	return nil
}

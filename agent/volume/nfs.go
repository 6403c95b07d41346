package volume

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

const (
	nfsPort = "2049"
	// dialLimit bounds how long a server may take to answer at all, remoteLimit how long the
	// kernel may wait for it. It goes on by itself then; the pod asks again later.
	dialLimit, remoteLimit = 5 * time.Second, 30 * time.Second
)

// mountFlags are the options of mounts that are flags for the kernel. All others are for the
// file system.
var mountFlags = map[string]uintptr{
	"ro": unix.MS_RDONLY, "nosuid": unix.MS_NOSUID, "nodev": unix.MS_NODEV, "noexec": unix.MS_NOEXEC,
	"noatime": unix.MS_NOATIME, "nodiratime": unix.MS_NODIRATIME, "relatime": unix.MS_RELATIME, "sync": unix.MS_SYNCHRONOUS,
	"rw": 0, "defaults": 0,
}

// mountNFS mounts a server's directory with the kernel's own client. A server that is dead is
// found out before the kernel begins to wait for it.
func (m *Manager) mountNFS(ctx context.Context, source *corev1.NFSVolumeSource, options []string, path string) error {
	ctx, cancel := context.WithTimeout(ctx, dialLimit)
	defer cancel()
	flags, data := nfsOptions(source.ReadOnly, options)
	port := nfsPort
	for _, option := range data {
		if p, ok := strings.CutPrefix(option, "port="); ok {
			port = p
		}
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(source.Server, port))
	if err != nil {
		return fmt.Errorf("NFS server %s: %w", source.Server, err)
	}
	address, err := netip.ParseAddrPort(conn.RemoteAddr().String())
	conn.Close()
	if err != nil {
		return fmt.Errorf("NFS server %s: %w", source.Server, err)
	}
	data = append(data, "addr="+address.Addr().Unmap().String())
	host := source.Server
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	if err := remakeTarget(path, true); err != nil {
		return err
	}
	err = m.patiently(path, remoteLimit, func() error { return mountVersions(host+":"+source.Path, path, flags, data) })
	if errors.Is(err, unix.ENODEV) {
		return errors.New("the node's kernel has no NFS client: load its module nfs")
	}
	if err != nil {
		return fmt.Errorf("mount %s:%s: %w", host, source.Path, err)
	}
	return nil
}

func nfsOptions(readOnly bool, options []string) (flags uintptr, data []string) {
	if readOnly {
		flags = unix.MS_RDONLY
	}
	for _, list := range options {
		for option := range strings.SplitSeq(list, ",") {
			if flag, ok := mountFlags[option]; ok {
				flags |= flag
			} else if option != "" {
				data = append(data, option)
			}
		}
	}
	return flags, data
}

// mountVersions tries the versions of the protocol, the newest first, unless the options name
// one. Version 3 has to be named: its locks need a program of the node's own.
func mountVersions(source, path string, flags uintptr, data []string) error {
	if slices.ContainsFunc(data, func(o string) bool { return strings.HasPrefix(o, "vers=") || strings.HasPrefix(o, "nfsvers=") }) {
		return unix.Mount(source, path, "nfs", flags, strings.Join(data, ","))
	}
	var err error
	for _, version := range []string{"4.2", "4.1", "4.0"} {
		err = unix.Mount(source, path, "nfs", flags, strings.Join(append(slices.Clone(data), "vers="+version), ","))
		if !errors.Is(err, unix.EPROTONOSUPPORT) && !errors.Is(err, unix.EINVAL) {
			return err
		}
	}
	return err
}

// patiently does what the kernel may not come back from while the server of a file system is
// dead. After the limit it is left alone, and not begun a second time for the same path, or
// whatever what names, until it has ended.
func (m *Manager) patiently(what string, limit time.Duration, do func() error) error {
	if _, busy := m.waiting.LoadOrStore(what, true); busy {
		return ErrUnresponsive
	}
	done := make(chan error, 1)
	go func() {
		err := do()
		m.waiting.Delete(what) // before the caller goes on, who may come back at once
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(limit):
		return ErrUnresponsive
	}
}

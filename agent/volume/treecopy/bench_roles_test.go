package treecopy

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/network/peerconn"
)

// roleArgument makes the test program one of the processes of BenchmarkMove.
const roleArgument = "benchmark-role"

func runBenchmarkRole() {
	if len(os.Args) < 4 || os.Args[1] != roleArgument {
		return
	}
	roles := map[string]func(ctx context.Context, args []string) error{
		"send": sendRole, "receive": receiveRole, "rsync": relayRole, "rsync-plain": plainRole,
	}
	if err := roles[os.Args[2]](context.Background(), os.Args[3:]); err != nil {
		log.Fatal(os.Args[2], ": ", err)
	}
	os.Exit(0)
}

var anyLoopbackPort = netip.MustParseAddrPort("127.0.0.1:0")

func spareOf(dir string) func() (tree.Usage, error) {
	return func() (tree.Usage, error) { return disks.Spare(dir, diskspace.Copy) }
}

func receiveRole(ctx context.Context, args []string) error {
	key, err := peerconn.NewKey()
	if err != nil {
		return err
	}
	var peer string
	if _, err := fmt.Scanln(&peer); err != nil {
		return err
	}
	l, err := peerconn.Listen(anyLoopbackPort, key, peer)
	if err != nil {
		return err
	}
	fmt.Println(l.Addr(), key.Fingerprint())
	dir := filepath.Dir(args[0])
	return l.Serve(ctx, func(ctx context.Context, conn net.Conn) error {
		return Receive(ctx, conn, ReceiveRequest{Volumes: []Volume{{"data", args[0]}}, Dir: dir, Spare: spareOf(dir)})
	})
}

func sendRole(ctx context.Context, args []string) error {
	key, err := peerconn.NewKey()
	if err != nil {
		return err
	}
	fmt.Println(key.Fingerprint())
	var address, peer string
	if _, err := fmt.Scanln(&address, &peer); err != nil {
		return err
	}
	conn, err := peerconn.Dial(ctx, netip.Addr{}, netip.MustParseAddrPort(address), key, peer)
	if err != nil {
		return err
	}
	ask := func(what string) error {
		fmt.Println(what)
		_, err := fmt.Scanln(new(string))
		return err
	}
	barrier := func(context.Context) error { return ask("barrier") }
	dir := filepath.Dir(args[0])
	s, err := NewSender(conn, SendRequest{Volumes: []Volume{{"data", args[0]}}, Dir: dir, Spare: spareOf(dir), Barrier: barrier})
	if err != nil {
		return err
	}
	defer s.Close()
	if _, err := s.CopyAhead(ctx); err != nil {
		return err
	}
	if err := ask("stop"); err != nil {
		return err
	}
	_, err = s.Finish(ctx)
	return err
}

// plainRole gets a host and a command, like ssh.
func plainRole(_ context.Context, args []string) error {
	return syscall.Exec(args[1], args[1:], os.Environ())
}

// relayRole is both ends of a remote shell.
func relayRole(ctx context.Context, args []string) error {
	key, err := peerconn.NewKey()
	if err != nil {
		return err
	}
	l, err := peerconn.Listen(anyLoopbackPort, key, key.Fingerprint())
	if err != nil {
		return err
	}
	served := make(chan error, 1)
	go func() {
		served <- l.Serve(ctx, func(_ context.Context, conn net.Conn) error {
			if err := runCommand(conn, args[1:]); err != nil {
				log.Fatal(err)
			}
			return nil
		})
	}()
	conn, err := peerconn.Dial(ctx, netip.Addr{}, l.Addr(), key, key.Fingerprint())
	if err != nil {
		return err
	}
	go relay(conn, os.Stdin)
	relay(os.Stdout, conn)
	return <-served
}

func runCommand(conn net.Conn, args []string) error {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout, cmd.Stderr = conn, os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	go relay(in, conn)
	return cmd.Run()
}

// relay leaves errors to rsync, which notices a stream that ends early.
func relay(to io.Writer, from io.Reader) {
	_, _ = io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, make([]byte, maxWrite))
}

// Command peer holds TCP connections to other peers, and reports what its kernel says of each. It sends no
// keepalives, and closes only after a farewell. Each connection begins as an HTTP upgrade, so it also passes the
// ingress proxy.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// held has each *net.TCPConn by its name.
var held sync.Map

// stopping is closed when the peer is to exit, which it does after its farewells.
var (
	stopping  = make(chan struct{})
	farewells sync.WaitGroup
)

func main() {
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, unix.SIGTERM)
	http.HandleFunc("/open", reporting(open))
	http.HandleFunc("/accept", reporting(accept))
	http.HandleFunc("/states", reporting(states))
	http.HandleFunc("/poke", func(http.ResponseWriter, *http.Request) { poke() })
	http.HandleFunc("/exit", func(http.ResponseWriter, *http.Request) { time.AfterFunc(100*time.Millisecond, exit) })
	http.HandleFunc("/forget", func(http.ResponseWriter, *http.Request) { forget() })
	http.HandleFunc("/crash", func(http.ResponseWriter, *http.Request) { time.AfterFunc(100*time.Millisecond, crash) })
	l, err := (&net.ListenConfig{KeepAlive: -1}).Listen(context.Background(), "tcp", ":8080")
	if err != nil {
		log.Fatal(err)
	}
	go func() { log.Fatal(http.Serve(l, nil)) }()
	go func() { log.Fatal(replyToDatagrams()) }()
	<-stop
	exit()
}

func exit() {
	close(stopping)
	farewells.Wait()
	os.Exit(0)
}

// poke sends a byte on each connection. Errors show in its state.
func poke() {
	for _, c := range held.Range {
		_, _ = c.(net.Conn).Write([]byte{0})
	}
}

// farewell writes a megabyte just before the exit, and leaves as much as it can to the kernel.
func farewell(c *net.TCPConn) {
	<-stopping
	err := c.SetWriteBuffer(1 << 20)
	if err == nil {
		_, err = c.Write(make([]byte, 1<<20))
	}
	if err := errors.Join(err, c.Close()); err != nil {
		log.Print(err)
	}
}

// readSlowly takes about 500 kB a second.
func readSlowly(c *net.TCPConn) {
	const chunk = 50_000
	for err := c.SetReadBuffer(chunk); err == nil; time.Sleep(100 * time.Millisecond) {
		_, err = io.CopyN(io.Discard, c, chunk)
	}
}

func crash() { os.Exit(1) }

func reporting(handle func(http.ResponseWriter, *http.Request) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := handle(w, r); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}
}

func open(_ http.ResponseWriter, r *http.Request) error {
	c, err := (&net.Dialer{KeepAlive: -1, Timeout: 3 * time.Second}).Dial("tcp", r.FormValue("to"))
	if err != nil {
		return err
	}
	const request = "GET /accept?%s HTTP/1.1\r\nHost: %s\r\nConnection: Upgrade\r\nUpgrade: peer\r\n\r\n"
	if _, err := fmt.Fprintf(c, request, r.URL.RawQuery, r.FormValue("host")); err != nil {
		return errors.Join(err, c.Close())
	}
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err == nil && response.StatusCode != http.StatusSwitchingProtocols {
		err = errors.New(response.Status)
	}
	if err != nil {
		return errors.Join(err, c.Close())
	}
	hold(c, r.FormValue("name"), r.FormValue("client"))
	return nil
}

func accept(w http.ResponseWriter, r *http.Request) error {
	c, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	_, err = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: peer\r\n\r\n")
	hold(c, r.FormValue("name"), r.FormValue("server"))
	return err
}

// hold keeps a connection in a mode: read, slow, write, fill, farewell, or any other for none of them. Errors show
// in its state.
func hold(c net.Conn, name, mode string) {
	held.Store(name, c)
	if mode == "farewell" {
		farewells.Go(func() { farewell(c.(*net.TCPConn)) })
	}
	go func() {
		switch mode {
		case "slow":
			readSlowly(c.(*net.TCPConn))
		case "read":
			_, _ = io.Copy(io.Discard, c)
		case "fill": // more than a peer takes without reading
			_, _ = c.Write(make([]byte, 1<<20))
		case "write":
			for err := error(nil); err == nil; time.Sleep(200 * time.Millisecond) {
				_, err = c.Write(make([]byte, 100))
			}
		}
	}()
}

func forget() {
	for name, c := range held.Range {
		held.Delete(name)
		if err := errors.Join(c.(*net.TCPConn).SetLinger(0), c.(*net.TCPConn).Close()); err != nil {
			log.Print(err)
		}
	}
}

func states(w http.ResponseWriter, _ *http.Request) error {
	words := map[uint8]string{
		unix.BPF_TCP_ESTABLISHED: "open", unix.BPF_TCP_CLOSE_WAIT: "closed", unix.BPF_TCP_CLOSE: "reset",
	}
	all := map[string]any{}
	for name, c := range held.Range {
		raw, err := c.(*net.TCPConn).SyscallConn()
		if err != nil {
			return err
		}
		var info *unix.TCPInfo
		failed := raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.SOL_TCP, unix.TCP_INFO) })
		if err := errors.Join(failed, err); err != nil {
			return err
		}
		all[name.(string)] = map[string]any{"State": words[info.State], "Received": info.Bytes_received}
	}
	return json.NewEncoder(w).Encode(all)
}

// replyToDatagrams replies with the pod's name.
func replyToDatagrams() error {
	c, err := net.ListenPacket("udp", ":8080")
	if err != nil {
		return err
	}
	name, err := os.Hostname()
	for err == nil {
		var from net.Addr
		if _, from, err = c.ReadFrom(make([]byte, 1)); err == nil {
			_, err = c.WriteTo([]byte(name), from)
		}
	}
	return err
}

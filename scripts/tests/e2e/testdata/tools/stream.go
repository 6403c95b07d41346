package main

import (
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"strconv"
	"time"
)

// stream moves bytes that a test can compute, too. number is their count, or bytes a second.
func stream(command, number string) error {
	n, err := strconv.ParseInt(number, 10, 64)
	if err != nil {
		return err
	}
	dump := func(w io.Writer) error {
		_, err := io.CopyN(w, rand.NewChaCha8([32]byte{}), n)
		return err
	}
	switch command {
	case "dump-on-input":
		if _, err := io.ReadAll(os.Stdin); err != nil {
			return err
		}
	case "slow-sum":
		return slowSum(os.Stdout, os.Stdin, n)
	case "send-once":
		return sendOnce(dump)
	case "serve-dump": // its responses have no length: they end with the connection
		l, err := net.Listen("tcp", ":8080")
		for err == nil {
			var conn net.Conn
			if conn, err = l.Accept(); err == nil {
				go serveDump(conn.(*net.TCPConn), dump)
			}
		}
		return err
	}
	return dump(os.Stdout)
}

// sendOnce serves one client, and returns as soon as the kernel has taken the data.
func sendOnce(dump func(io.Writer) error) error {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{Port: 8080})
	if err != nil {
		return err
	}
	conn, err := l.AcceptTCP()
	if err != nil {
		return err
	}
	return errors.Join(conn.SetWriteBuffer(1<<20), dump(conn), conn.Close())
}

func slowSum(out io.Writer, in io.Reader, rate int64) error {
	sum := sha256.New()
	for range time.Tick(100 * time.Millisecond) {
		if _, err := io.CopyN(sum, in, rate/10); err != nil {
			break
		}
	}
	_, err := out.Write(sum.Sum(nil))
	return err
}

// serveDump leaves errors to the client, which misses bytes then.
func serveDump(conn *net.TCPConn, dump func(io.Writer) error) {
	defer conn.Close()
	r, err := http.ReadRequest(bufio.NewReader(conn))
	if err != nil {
		return
	}
	fmt.Fprint(conn, "HTTP/1.0 200 OK\r\n\r\n")
	switch r.URL.Path {
	case "/hang":
		fmt.Fprintln(conn, "ready")
		_, _ = io.Copy(io.Discard, conn)
	case "/reset":
		_ = dump(conn)
		_ = conn.SetLinger(0)
	default:
		_ = dump(conn)
	}
}

package lifecycle

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/websocket"
)

const (
	databaseVIP  = "10.99.0.70"
	visitTimeout = 30 * time.Second
)

// visitor makes one request to an application of testdata/connections.yaml.
type visitor func() error

// visit runs the visitors during the work. None of their requests may fail.
func (s *site) visit(what string, visitors map[string]visitor, work func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	defer s.explainFailedVisit()
	defer running.Wait()
	defer close(done)
	for name, request := range visitors {
		running.Go(func() {
			count := 0
			var slowest time.Duration
			for last := false; !last; count++ {
				select {
				case <-done:
					last = true
				case <-time.After(50 * time.Millisecond):
				}
				began := time.Now()
				if err := request(); err != nil {
					s.t.Errorf("%s, %s: a request failed at %s: %v", what, name, began.Format(time.StampMilli), err)
					return
				}
				slowest = max(slowest, time.Since(began))
			}
			s.t.Logf("%s, %s: %d requests, the slowest in %v", what, name, count, slowest.Round(time.Millisecond))
		})
	}
	work()
}

// explainFailedVisit shows whether a VIP has moved, or a proxy was replaced. The journals' ends are later than that.
func (s *site) explainFailedVisit() {
	if !s.t.Failed() {
		return
	}
	for name, h := range s.hosts {
		log, err := h.try("journalctl --output=cat --unit='shepherd-*' | grep -E 'VIP|shepherd.proxy|Unreachable' | tail -30")
		s.t.Logf("VIPs and proxies on %s (%v):\n%s", name, err, log)
	}
}

func (s *site) httpVisitor(keepAlive bool) visitor {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return s.laptop.Dial(ctx, network, clusterVIP+":80")
	}
	transport := &http.Transport{DisableKeepAlives: !keepAlive, DialContext: dial}
	client := &http.Client{Timeout: visitTimeout, Transport: transport}
	s.t.Cleanup(client.CloseIdleConnections)
	request := pageVisitor(client, "http://web.internal/healthz", "ok\n")
	await(s.t, request)
	return request
}

// pageVisitor wants a page that begins with a text. It uses PUT, which Go's client never repeats.
func pageVisitor(client *http.Client, url, want string) visitor {
	return func() error {
		put, err := http.NewRequest(http.MethodPut, url, nil)
		if err != nil {
			return err
		}
		response, err := client.Do(put)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode != http.StatusOK || !strings.HasPrefix(string(body), want) {
			return errors.Join(fmt.Errorf("%s: %.100q", response.Status, body), err)
		}
		return nil
	}
}

// connect returns the first connection on which the handshake succeeds.
func (s *site) connect(address string, handshake func(net.Conn) error) (conn net.Conn) {
	await(s.t, func() (err error) {
		if conn, err = s.laptop.Dial(s.t.Context(), "tcp", address); err != nil {
			return err
		}
		if err := errors.Join(extend(conn), handshake(conn)); err != nil {
			return errors.Join(err, conn.Close())
		}
		return nil
	})
	s.t.Cleanup(func() { must(s.t, conn.Close()) })
	return conn
}

func extend(conn net.Conn) error { return conn.SetDeadline(time.Now().Add(visitTimeout)) }

func (s *site) webSocketVisitor() visitor {
	config, err := websocket.NewConfig("ws://web.internal/echo", "http://web.internal")
	must(s.t, err)
	var socket *websocket.Conn
	s.connect(clusterVIP+":80", func(conn net.Conn) (err error) {
		socket, err = websocket.NewClient(config, conn)
		return err
	})
	return func() error { return errors.Join(extend(socket), echo(socket)) }
}

func echo(socket *websocket.Conn) error {
	if err := websocket.Message.Send(socket, "hello"); err != nil {
		return err
	}
	var reply string
	if err := websocket.Message.Receive(socket, &reply); reply != "hello" {
		return fmt.Errorf("the echo is %q: %v", reply, err)
	}
	return nil
}

// databaseVisitor keeps one session with PostgreSQL.
func (s *site) databaseVisitor() visitor {
	conn := s.connect(databaseVIP+":5432", loginToPostgres)
	return func() error {
		if err := extend(conn); err != nil {
			return err
		}
		_, err := queryPostgres(conn, "select 1")
		return err
	}
}

func loginToPostgres(conn net.Conn) error {
	_, err := askPostgres(conn, "", "\x00\x03\x00\x00user\x00postgres\x00\x00") // protocol 3.0
	return err
}

// queryPostgres is for a statement that returns at most one value.
func queryPostgres(conn net.Conn, statement string) (string, error) {
	return askPostgres(conn, "Q", statement+"\x00")
}

// askPostgres sends a message, and reads until ReadyForQuery.
func askPostgres(conn net.Conn, kind, body string) (value string, err error) {
	message := binary.BigEndian.AppendUint32([]byte(kind), uint32(4+len(body)))
	if _, err := conn.Write(append(message, body...)); err != nil {
		return "", err
	}
	for {
		var header struct {
			Kind   byte
			Length uint32
		}
		if err := binary.Read(conn, binary.BigEndian, &header); err != nil {
			return "", err
		}
		reply := make([]byte, header.Length-4)
		if _, err := io.ReadFull(conn, reply); err != nil || header.Kind == 'Z' {
			return value, err
		}
		switch header.Kind {
		case 'E':
			return "", fmt.Errorf("PostgreSQL refuses: %q", reply)
		case 'D':
			value = string(reply[6:]) // after the number of columns, and the length of the first
		}
	}
}

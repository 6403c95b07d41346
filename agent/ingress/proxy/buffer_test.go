package proxy

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// needSpool skips a test on a disk that the proxy would not use.
func needSpool(t *testing.T, f *fixture) {
	if must(disks.Spare(f.server.spool.dir, diskspace.Copy)).Bytes < 64<<20 {
		t.Skip("the temporary directory's disk is nearly full")
	}
}

// digests responds with the length that it was told, and the digest of the body.
func digests(w http.ResponseWriter, r *http.Request) {
	fmt.Fprintf(w, "%d %x", r.ContentLength, sha256.Sum256(must(io.ReadAll(r.Body))))
}

func TestASlowUploadHoldsNoWorker(t *testing.T) {
	var uploads atomic.Int32
	f := newFixture(t, serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "POST" {
			uploads.Add(1)
		}
		digests(w, r)
	}))
	needSpool(t, f)
	body := strings.Repeat("x", 1<<20)
	c := f.dial(fmt.Sprintf("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(body), body[1:]))
	testenv.Until(t, "the body is on disk", func() bool { return f.server.spool.blocks.inUse() == len(body)/blockBytes })
	want(t, f.send("GET", "/", nil), "200")
	if uploads.Load() != 0 {
		t.Error("the backend has the request before its last byte")
	}
	must(io.WriteString(c, "x"))
	want(t, summary(http.ReadResponse(bufio.NewReader(c), nil)), fmt.Sprintf("200 %d %x", len(body), sha256.Sum256([]byte(body))))
	testenv.Until(t, "the space is free", func() bool { return f.server.spool.blocks.inUse() == 0 })
}

func TestBodiesArriveWholeWithOrWithoutSpace(t *testing.T) {
	for name, tc := range map[string]struct {
		spool func(dir string) *spool
		fits  int
	}{
		"with space": {newSpool, 3 << 20},
		"no disk":    {func(dir string) *spool { return newSpool(filepath.Join(dir, "absent")) }, memoryBufferBytes},
		"one block":  {func(dir string) *spool { s := newSpool(dir); s.blocks = newLimiter(1); return s }, memoryBufferBytes + 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, serve(t, digests))
			needSpool(t, f)
			f.server.spool = tc.spool(f.server.spool.dir)
			f.apply() // which orders that write before the requests
			for _, size := range []int{0, 1, memoryBufferBytes, memoryBufferBytes + 1, 3 << 20} {
				body := make([]byte, size)
				rand.Read(body)
				sum, length := sha256.Sum256(body), size
				want(t, f.send("POST", "/", bytes.NewReader(body), "Expect", "100-continue"), fmt.Sprintf("200 %d %x", size, sum))
				if size > tc.fits {
					length = -1
				}
				for _, kind := range []string{"", "application/json"} {
					testenv.Until(t, "the space is free", func() bool { return f.server.spool.blocks.inUse() == 0 })
					want(t, f.send("POST", "/", io.MultiReader(bytes.NewReader(body)), "Content-Type", kind), fmt.Sprintf("200 %d %x", length, sum))
				}
			}
		})
	}
}

func TestAStreamIsNotHeldBack(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.service("web", func(w http.ResponseWriter, r *http.Request) {
		must(0, http.NewResponseController(w).EnableFullDuplex())
		for lines := bufio.NewScanner(r.Body); lines.Scan(); w.(http.Flusher).Flush() {
			fmt.Fprintln(w, lines.Text())
		}
	})
	for kind, annotations := range map[string][]string{"text/plain": nil, "application/connect+proto": nil, "application/json": {"proxy-request-buffering=off"}} {
		s.ingress("app", "/", "web", annotations...)
		body, send := io.Pipe()
		go fmt.Fprintln(send, "one")
		received := bufio.NewReader(must(s.do("POST", "/", body, "Host", "shop.test", "Content-Type", kind)).Body)
		want(t, must(received.ReadString('\n')), "one")
		for _, line := range []string{"two", strings.Repeat("3", bufferSize)} {
			fmt.Fprintln(send, line)
			want(t, must(received.ReadString('\n')), line+"\n")
		}
		send.Close()
		must(io.ReadAll(received))
	}
}

func TestOnlySomeConnectionsGetTheWideWindow(t *testing.T) {
	f := newFixture(t)
	for n := range wideWindowsPerClient + 1 {
		settings := must(http2.NewFramer(nil, f.dial(http2.ClientPreface)).ReadFrame()).(*http2.SettingsFrame)
		wanted := uint32(960 << 10)
		if n == wideWindowsPerClient {
			wanted = 192 << 10
		}
		if got, _ := settings.Value(http2.SettingInitialWindowSize); got != wanted {
			t.Errorf("connection %d has a window of %d bytes, want %d", n, got, wanted)
		}
	}
	want(t, summary(clientFrom(t, "127.0.0.2").Get("http://"+f.address)), "503")
	if got := f.server.wideWindows.inUse(); got != wideWindowsPerClient {
		t.Errorf("%d wide windows are in use, but HTTP/1 needs none", got)
	}
}

func TestWebSocketHeadersKeepTheirSpelling(t *testing.T) {
	head := func(c net.Conn) (text string) {
		for lines := bufio.NewReader(c); !strings.HasSuffix(text, "\r\n\r\n"); {
			text += must(lines.ReadString('\n'))
		}
		return text
	}
	const upgrade, key, accept = "Connection: Upgrade\r\nUpgrade: websocket\r\n", "Sec-WebSocket-Key: a\r\nSec-WebSocket-Version: 13\r\n", "Sec-WebSocket-Accept: b\r\nSec-WebSocket-Protocol: chat\r\n"
	l := must(net.Listen("tcp", "127.0.0.1:0"))
	defer l.Close()
	client := newFixture(t, netip.MustParseAddrPort(l.Addr().String())).dial("GET / HTTP/1.1\r\nHost: a\r\n" + upgrade + key + "\r\n")
	backend := must(l.Accept())
	defer backend.Close()
	if got := head(backend); !strings.Contains(got, key) {
		t.Errorf("the backend gets %q, want it to have %q", got, key)
	}
	must(io.WriteString(backend, "HTTP/1.1 101 Switching Protocols\r\n"+upgrade+accept+"\r\n"))
	if got := head(client); !strings.Contains(got, accept) {
		t.Errorf("the client gets %q, want it to have %q", got, accept)
	}
}

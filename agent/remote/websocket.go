package remote

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gorilla/websocket"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/remotecommand"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

// upgrader takes the versions that clients speak, the best one first. The first
// version has no status: it tells an error in words, and success by silence.
//
// Where a page comes from that opens a WebSocket was checked by the server.
var upgrader = websocket.Upgrader{
	Subprotocols: []string{remotecommand.StreamProtocolV5Name, remotecommand.StreamProtocolV4Name, remotecommand.StreamProtocolV1Name},
	CheckOrigin:  func(*http.Request) bool { return true },
}

func (s *Server) openWebSocket(w http.ResponseWriter, r *http.Request, o wish) (*client, bool) {
	ws, ok := s.upgrade(w, r, &upgrader)
	if !ok {
		return nil, false
	}
	m := newMessages(ws)
	c := &client{wish: o, gone: m.gone, sizes: make(chan runtime.Winsize, 1)}
	c.close = func() {
		m.lost()
		m.stdin.Close()
		ws.Close()
	}
	if o.stdin {
		c.stdin = m.stdin
	}
	if o.stdout {
		c.stdout = channel{m, remotecommand.StreamStdOut}
	}
	if o.stderr {
		c.stderr = channel{m, remotecommand.StreamStdErr}
	}
	go m.read(c)
	go m.beat(s.cfg.Beat)
	c.finish = func(status *metav1.Status) {
		m.stdin.Close() // what still comes is read, and dropped
		if m.end(status) == nil {
			m.close()
		}
	}
	return c, true
}

// upgrade leaves HTTP for a WebSocket with one of the upgrader's protocols, or none.
func (s *Server) upgrade(w http.ResponseWriter, r *http.Request, u *websocket.Upgrader) (*websocket.Conn, bool) {
	asked := websocket.Subprotocols(r)
	ws, err := u.Upgrade(w, r, nil)
	if err != nil {
		s.cfg.Logger.Debug("upgrade to a WebSocket", "error", err) // the client has its answer
		return nil, false
	}
	if len(asked) > 0 && ws.Subprotocol() == "" {
		text := websocket.FormatCloseMessage(websocket.CloseProtocolError, "none of the requested subprotocols is supported")
		_ = ws.WriteControl(websocket.CloseMessage, text, time.Now().Add(time.Second)) // closed next
		ws.Close()
		return nil, false
	}
	return ws, true
}

// messages are those of one WebSocket that carries a process's streams.
type messages struct {
	ws       *websocket.Conn
	gone     context.Context
	lost     context.CancelFunc
	stdin    *inlet
	wmu      sync.Mutex // one message at a time
	unponged int        // bytes written since the last pong; guarded by wmu

	pings  chan string   // one that is to be answered
	hungUp chan struct{} // closed when nothing more is read
	left   atomic.Bool   // the client has closed in good order: output is dropped
}

func newMessages(ws *websocket.Conn) *messages {
	m := &messages{ws: ws, stdin: newInlet(), pings: make(chan string, 1), hungUp: make(chan struct{})}
	// The default handler breaks the connection if a pong waits a second behind unread output.
	ws.SetPingHandler(func(data string) error {
		select {
		case <-m.pings: // only the newest needs an answer
		default:
		}
		m.pings <- data
		return nil
	})
	answer := ws.CloseHandler()
	ws.SetCloseHandler(func(code int, text string) error {
		m.left.Store(code == websocket.CloseNormalClosure || code == websocket.CloseNoStatusReceived)
		return answer(code, text)
	})
	m.gone, m.lost = context.WithCancel(context.Background())
	return m
}

// beat tells a client that the connection lives, also while it waits for a process
// that does not read.
func (m *messages) beat(interval time.Duration) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		var data string
		select {
		case <-tick.C:
		case data = <-m.pings:
		case <-m.gone.Done():
			return
		}
		// It waits for a client that does not read.
		if m.ws.WriteControl(websocket.PongMessage, []byte(data), time.Time{}) != nil && !m.left.Load() {
			m.lost()
		}
	}
}

// endReading gives the client up. Before version 5, closing is a client's only way to end its
// input, so the program first gets time to consume that.
func (m *messages) endReading(hasInput bool, closeInput func()) {
	close(m.hungUp)
	if hasInput && m.left.Load() {
		closeInput()
		waitFor(m.gone.Done(), patience)
	}
	m.lost()
}

// read hands on what the client sends until it hangs up, or sends what makes no sense.
func (m *messages) read(c *client) {
	open := c.wish.stdin
	closeInput := func() {
		if open {
			close(m.stdin.chunks)
			open = false
		}
	}
	defer m.endReading(c.wish.stdin && !c.wish.tty, closeInput)
	for {
		_, message, err := m.ws.NextReader()
		if err != nil {
			return
		}
		var id [1]byte
		switch _, err := io.ReadFull(message, id[:]); {
		case err == io.EOF: // an empty message keeps a connection alive
			continue
		case err != nil:
			return
		}
		switch id[0] {
		case remotecommand.StreamStdIn:
			if !open || !m.stdin.take(message) {
				return
			}
		case remotecommand.StreamResize:
			var size terminalSize
			if json.NewDecoder(io.LimitReader(message, 1<<10)).Decode(&size) != nil {
				return
			}
			c.resize(size)
		case remotecommand.StreamClose:
			if _, err := io.ReadFull(message, id[:]); err != nil || m.ws.Subprotocol() != remotecommand.StreamProtocolV5Name {
				return
			}
			if id[0] == remotecommand.StreamStdIn {
				closeInput()
			}
		default:
			return
		}
	}
}

// end tells how the process has ended.
func (m *messages) end(status *metav1.Status) error {
	text, err := json.Marshal(status)
	if err != nil {
		return err
	}
	if m.ws.Subprotocol() == "" || m.ws.Subprotocol() == remotecommand.StreamProtocolV1Name {
		text = []byte(status.Message)
	}
	_, err = channel{m, remotecommand.StreamErr}.Write(text)
	return err
}

// close says that nothing more comes, and waits until the client has read that.
func (m *messages) close() {
	if m.ws.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(websocket.CloseNormalClosure, ""), time.Time{}) == nil {
		waitFor(m.hungUp, hangUpTimeout)
	}
}

// channel is one of the streams that the client reads.
type channel struct {
	m  *messages
	id byte
}

// Write sends p as one message.
func (c channel) Write(p []byte) (int, error) {
	c.m.wmu.Lock()
	defer c.m.wmu.Unlock()
	w, err := c.m.ws.NextWriter(websocket.BinaryMessage)
	if err == nil {
		_, err = w.Write([]byte{c.id})
	}
	if err == nil {
		_, err = w.Write(p)
	}
	if err == nil {
		err = w.Close()
	}
	// client-go gives up after a minute without a pong, and slow readers have more in their buffers.
	if c.m.unponged += len(p); err == nil && c.m.unponged >= chunk {
		c.m.unponged = 0
		err = c.m.ws.WriteControl(websocket.PongMessage, nil, time.Time{})
	}
	if err != nil && !c.m.left.Load() {
		c.m.lost()
		return 0, err
	}
	return len(p), nil
}

package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/gorilla/websocket"

	"github.com/shepherd-project/shepherd/api/internal/connect"
)

// logUpgrader accepts Kubernetes' binary WebSocket subprotocol, or none.
var logUpgrader = websocket.Upgrader{
	Subprotocols: []string{"binary.k8s.io"},
	CheckOrigin:  func(*http.Request) bool { return true }, // CheckUpgrade did
}

// sendLogOverWebSocket sends each read of a log as one message, until the log ends or the client
// disconnects.
func (s *Server) sendLogOverWebSocket(ctx context.Context, w http.ResponseWriter, r *http.Request, log io.ReadCloser) {
	ws, err := logUpgrader.Upgrade(w, r, nil)
	if err != nil {
		s.logger.Debug("log over a WebSocket", "path", r.URL.Path, "error", err) // Upgrade has responded
		return
	}
	defer ws.Close()
	if rec, ok := w.(*recorder); ok {
		rec.status = http.StatusSwitchingProtocols
	}
	defer context.AfterFunc(ctx, func() { log.Close(); ws.Close() })()
	// The default handler breaks the connection if a pong waits a second behind unread output.
	ws.SetPingHandler(func(data string) error {
		_ = ws.WriteControl(websocket.PongMessage, []byte(data), time.Time{}) // the next read or write fails, too
		return nil
	})
	gone := make(chan struct{})
	go func() { // nothing is expected, but that the client leaves
		defer close(gone)
		for {
			if _, _, err := ws.NextReader(); err != nil {
				log.Close()
				return
			}
		}
	}()
	buf := make([]byte, 32<<10)
	for {
		n, err := log.Read(buf)
		if n > 0 && ws.WriteMessage(websocket.BinaryMessage, buf[:n]) != nil {
			return
		}
		if err != nil {
			code, text := websocket.CloseNormalClosure, ""
			if !errors.Is(err, io.EOF) {
				code, text = websocket.CloseInternalServerErr, "the log stream was interrupted"
			}
			if ws.WriteControl(websocket.CloseMessage, websocket.FormatCloseMessage(code, text), time.Time{}) == nil {
				connect.EndOutput(ws.NetConn())
				<-gone
			}
			return
		}
	}
}

package ui

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/gorilla/websocket"
)

// stream carries one watch or log over a WebSocket, which does not count against a browser's
// limit of six HTTP/1.1 connections.
//
//	page:  {key, path, accept}
//	proxy: {code, body}; after 200, the response in binary messages; a normal closure if it is complete
func (u *upstream) stream(w http.ResponseWriter, r *http.Request, s *session) {
	serveSocket(w, r, func(conn socket) error { return u.relay(r.Context(), conn, s) })
}

// serveSocket upgrades the request, and closes the socket normally if serve returns nil.
func serveSocket(w http.ResponseWriter, r *http.Request, serve func(socket) error) {
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
	if err != nil {
		return // Upgrade has responded
	}
	defer conn.Close()
	if serve(socket{conn}) == nil {
		// Without this message the page reports a broken stream, and reconnects.
		_ = conn.WriteMessage(websocket.CloseMessage, websocket.FormatCloseMessage(websocket.CloseNormalClosure, ""))
	}
}

func (u *upstream) relay(ctx context.Context, conn socket, s *session) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var req struct{ Key, Path, Accept string }
	switch err := conn.readRequest(&req); {
	case err != nil:
		return err
	case !equal(req.Key, s.key):
		return conn.status(http.StatusUnauthorized, notSignedIn)
	case !strings.HasPrefix(req.Path, "/api/") && !strings.HasPrefix(req.Path, "/apis/"):
		return conn.status(http.StatusNotFound, "only API paths can be streamed")
	}
	go func() {
		_, _, _ = conn.NextReader() // the page sends nothing more, so this waits for it to leave
		cancel()
	}()
	resp, err := u.send(ctx, http.MethodGet, req.Path, http.Header{"Accept": {req.Accept}}, nil)
	if err != nil {
		return conn.status(http.StatusBadGateway, err.Error())
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		body, err := io.ReadAll(io.LimitReader(resp.Body, maxMessage))
		if err != nil {
			return err
		}
		return conn.status(resp.StatusCode, string(body))
	}
	if err := conn.status(http.StatusOK, ""); err != nil {
		return err
	}
	_, err = io.Copy(conn, resp.Body)
	return err
}

type socket struct{ *websocket.Conn }

// readRequest reads the first message, which has the session key: a browser cannot send it in a header.
func (s socket) readRequest(into any) error {
	s.SetReadLimit(maxMessage)
	defer time.AfterFunc(30*time.Second, func() { s.Close() }).Stop()
	return s.ReadJSON(into)
}

func (s socket) status(code int, body string) error {
	return s.WriteJSON(map[string]any{"code": code, "body": body})
}

// Write sends one binary message.
func (s socket) Write(p []byte) (int, error) {
	return len(p), s.WriteMessage(websocket.BinaryMessage, p)
}

package remote

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"strconv"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// hasty gives a program some time to read each part of what it is sent: while it reads
// nothing, nobody notices that the other side has gone.
type hasty struct{ to net.Conn }

// Write implements io.Writer.
func (h hasty) Write(p []byte) (int, error) {
	if err := h.to.SetWriteDeadline(time.Now().Add(readPatience)); err != nil {
		return 0, err
	}
	return h.to.Write(p)
}

// readPatience is how long a program may leave what it was sent unread.
const readPatience = 2 * time.Minute

// copyChunks copies in HTTP's chunked coding. After any error the last chunk is missing.
func copyChunks(to io.Writer, from io.Reader) {
	out, buf := bufio.NewWriterSize(to, chunk+16), make([]byte, chunk)
	chunks := httputil.NewChunkedWriter(out)
	for {
		n, err := from.Read(buf)
		_, _ = chunks.Write(buf[:n]) // Flush has the errors of both
		if err == io.EOF {
			_ = chunks.Close()
		}
		if out.Flush() != nil || err != nil {
			return
		}
	}
}

// serveDial connects a server with a port of a pod: whoever has asked for that speaks
// with the server, in HTTP.
func (s *Server) serveDial(w http.ResponseWriter, r *http.Request) {
	port, err := strconv.ParseUint(r.URL.Query().Get("port"), 10, 16)
	if err != nil || port == 0 {
		http.Error(w, fmt.Sprintf("%q is not a port", r.URL.Query().Get("port")), http.StatusBadRequest)
		return
	}
	uid, leave, ok := s.enter(w, r)
	if !ok {
		return
	}
	defer leave()
	ctx, cancel := context.WithTimeout(r.Context(), dialPatience)
	defer cancel()
	pod, err := s.cfg.Runtime.Dial(ctx, uid, uint16(port))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	defer pod.Close()
	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", "tcp")
	chunked := r.Header.Get(wire.HeaderChunked) != ""
	if chunked {
		w.Header().Set(wire.HeaderChunked, "true")
	}
	w.WriteHeader(http.StatusSwitchingProtocols)
	server, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		s.cfg.Logger.Debug("connect to a pod", "error", err)
		return
	}
	defer server.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(hasty{pod}, buffered.Reader) // until the server has its answer
		pod.Close()
	}()
	if chunked {
		copyChunks(server, pod)
	} else {
		_, _ = io.Copy(struct{ io.Writer }{server}, struct{ io.Reader }{pod})
	}
	server.Close()
	<-done
}

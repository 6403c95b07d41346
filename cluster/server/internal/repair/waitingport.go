package repair

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// waitingPort is the port of a server during its repair. It refuses Raft, tells clients and
// peers what is damaged, and is a Source once the sound data is known.
type waitingPort struct {
	port      *port.Port
	api, link *http.Server
	serving   sync.WaitGroup
	template  Source
	source    atomic.Pointer[Source]
}

func openWaitingPort(ctx context.Context, cfg Config, home *join.Home, damage *storage.Damage) (_ *waitingPort, err error) {
	w := &waitingPort{template: Source{ID: home.ID(), Verifier: pki.NewVerifier(home.CA, nil), Logger: cfg.Logger}}
	pc := cfg.Port
	if pc.Listener, err = cfg.Listen(ctx); err != nil {
		return nil, err
	}
	pc.Source, pc.Verifier, pc.Logger, pc.Registerer = home.Server, w.template.Verifier, cfg.Logger, nil
	pc.Approved = func(id string) bool { return !home.LeftBehind(id) }
	if w.port, err = port.New(pc); err != nil {
		return nil, errors.Join(err, pc.Listener.Close())
	}
	summary := fmt.Sprintf("server %s is repairing corrupt data, and waits for a server with a sound copy", home.Name())
	detail := fmt.Sprintf("%s: %v", summary, damage)
	generation := home.AdminGeneration()
	w.api = w.start(w.port.API(), cfg.Logger, func(rw http.ResponseWriter, r *http.Request) {
		if s := w.source.Load(); s != nil && strings.HasPrefix(r.URL.Path, Path) {
			s.ServeHTTP(rw, r)
			return
		}
		message := summary
		if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
			id, err := w.template.Verifier.Verify(r.TLS.PeerCertificates, pki.RoleAdmin, pki.RoleServer)
			if err == nil && (id.Role == pki.RoleServer || pki.AdminCredentialOf(r.TLS.PeerCertificates[0]).ValidIn(generation)) {
				message = detail
			}
		}
		rw.Header().Set("Connection", "close")
		rw.Header().Set(wire.HeaderCause, string(wire.CauseRepairing))
		refuse(rw, http.StatusServiceUnavailable, message)
	})
	w.link = w.start(plainListener{w.port.Link()}, cfg.Logger, func(rw http.ResponseWriter, _ *http.Request) {
		rw.Header().Set(wire.HeaderCause, string(wire.CauseRepairing))
		http.Error(rw, detail, http.StatusServiceUnavailable) // the peers show it in the cluster's status
	})
	for _, l := range []net.Listener{w.port.Raft(), w.port.Agents()} {
		w.serving.Go(func() {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				_ = conn.Close() // it is refused
			}
		})
	}
	return w, nil
}

func (w *waitingPort) start(l net.Listener, logger hclog.Logger, handler http.HandlerFunc) *http.Server {
	s := &http.Server{
		Handler: handler, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 64 << 10, Protocols: new(http.Protocols),
		MaxHeaderValueCount: port.MaxHeaderValues,
		ErrorLog:            logger.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}),
	}
	s.Protocols.SetHTTP1(true)
	s.Protocols.SetHTTP2(true)
	s.Protocols.SetUnencryptedHTTP2(true) // on links
	w.serving.Go(func() { logger.Debug("the port of the repair was closed", "reason", s.Serve(l)) })
	return s
}

// serve offers what is sound to the members. keys and files may be nil.
func (w *waitingPort) serve(ca *pki.CA, keys *seal.Ring, files storage.Copy, members func() []raft.Server) {
	s := w.template
	s.CA, s.Keys, s.Files = ca, keys, files
	s.Members = func() (list []wire.Server) {
		for _, m := range members() {
			list = append(list, wire.Server{ID: string(m.ID), Name: consensus.ServerName(string(m.ID)), Address: string(m.Address)})
		}
		return list
	}
	w.source.Store(&s)
}

func (w *waitingPort) close() error {
	defer w.serving.Wait()
	return errors.Join(w.api.Close(), w.link.Close(), w.port.Close())
}

// plainListener hides that its connections use TLS, so that HTTP/2 is spoken without negotiation.
type plainListener struct{ net.Listener }

func (l plainListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return struct{ net.Conn }{conn}, nil
}

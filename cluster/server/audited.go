package server

import (
	"net"
	"net/http"
	"strings"
	"time"
	"uuid"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/apiserver/audit"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// audited has the audit log tell of the cluster's own paths, too: who changes its members
// or keys, who takes a backup, which holds all Secrets, or its passphrase, who joins, and who is refused.
func (srv *instance) audited(own http.Handler) http.Handler {
	if srv.audit == nil {
		return own
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		start := time.Now()
		rec := &statusWriter{ResponseWriter: w, status: http.StatusOK}
		own.ServeHTTP(rec, r)
		id, known := srv.identify(r)
		refused := rec.status == http.StatusUnauthorized || rec.status == http.StatusForbidden
		user := userOf(r)
		hasAdminCertificate := known && id.Role == pki.RoleAdmin
		changes := (user.isAdministrator || hasAdminCertificate) && r.Method != http.MethodGet
		if !refused && !changes && !routes.For(r.URL.Path).Audited {
			return
		}
		now := srv.now()
		e := &audit.Event{
			AuditID: uuid.New().String(), Stage: audit.StageResponseComplete, RequestURI: r.URL.Path, Verb: strings.ToLower(r.Method),
			ResponseStatus: audit.ResponseStatus{Code: rec.status},
			Received:       metav1.NewMicroTime(now.Add(-time.Since(start))), Reached: metav1.NewMicroTime(now),
		}
		if user.User != "" {
			e.User = audit.User{Username: user.User, UID: user.UID, Groups: user.Groups}
		} else if known {
			e.User = audit.User{Username: id.User(), Groups: id.Groups()}
		}
		if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
			e.SourceIPs = []string{host}
		}
		srv.audit.Record(e, e.User.Username)
	})
}

// statusWriter remembers the status that was sent.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap gives http.ResponseController the connection's own writer.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

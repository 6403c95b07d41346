package apiserver

import (
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/apiserver/audit"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/write"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/resource"
)

// Limits of what a client can put into an event, in bytes.
const (
	maxAuditURI   = 2 << 10
	maxAuditAgent = 256
	maxAuditName  = 253 // no name of an object is longer
)

// isAudited reports whether a request is audited: writes, denials, connections to pods, and reads of
// Secrets.
func isAudited(info request.Info, status int) bool {
	switch {
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return true
	case info.Extension:
		return info.GVR.Resource != "" && (!request.IsRead(info.Verb) || info.ExtensionLong && info.Verb != "watch")
	case !info.IsResource():
		return false
	}
	return !request.IsRead(info.Verb) || info.IsPodStream() || info.IsProxy() || info.Kind.Resource == "secrets"
}

// audit records a request whose response begins now.
func (s *Server) audit(w *recorder, r *http.Request, info request.Info, took time.Duration) {
	if !isAudited(info, w.status) && (request.IsRead(info.Verb) || s.cfg.Paths.handler(info.Path) == nil) {
		return
	}
	if info.Verb == "" { // an unauthenticated request, which was not parsed
		info, _ = request.Parse(r)
	}
	now := s.now()
	e := &audit.Event{
		AuditID: string(resource.NewUID(&s.random)), Stage: audit.StageResponseComplete,
		RequestURI: input.Clip(auditURI(r.URL, info), maxAuditURI), Verb: info.Verb, UserAgent: input.Clip(r.UserAgent(), maxAuditAgent),
		ResponseStatus: audit.ResponseStatus{Code: w.status},
		Received:       metav1.NewMicroTime(now.Add(-took)), Reached: metav1.NewMicroTime(now), Annotations: w.annotations,
	}
	if info.Verb == "watch" || info.ExtensionLong || info.IsResource() && (info.IsPodStream() || info.IsProxy()) {
		e.Stage = audit.StageResponseStarted
	}
	id := authn.FromContext(r.Context())
	e.User = auditUser(id)
	if actor := id.Impersonator(); actor != nil {
		as := e.User
		e.User, e.ImpersonatedUser = auditUser(*actor), &as
	}
	if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		e.SourceIPs = []string{host}
	}
	if info.GVR.Resource != "" {
		short := func(text string) string { return input.Clip(text, maxAuditName) }
		e.ObjectRef = &audit.ObjectRef{Resource: short(info.GVR.Resource), Namespace: short(info.Namespace), Name: short(info.Name),
			APIGroup: short(info.GVR.Group), APIVersion: short(info.GVR.Version), Subresource: short(info.Subresource)}
		if info.Name == "" {
			e.ObjectRef.Name = w.created
		}
	}
	w.Header().Set("Audit-Id", e.AuditID)
	s.cfg.Audit.Record(e, id.Payer())
}

func auditUser(i Identity) audit.User {
	return audit.User{Username: i.User, UID: i.UID, Groups: i.Groups, Extra: i.Extra}
}

// auditURI returns the request's URL without what may be secret: a command's arguments, and the query
// of a proxied request.
func auditURI(u *url.URL, info request.Info) string {
	shown := url.URL{Path: u.Path, RawPath: u.RawPath, RawQuery: u.RawQuery}
	switch {
	case info.ExtensionLong:
		shown.RawQuery = ""
	case !info.IsResource():
	case info.IsProxy():
		shown.RawQuery = ""
	case info.IsPodStream() && len(info.Query["command"]) > 1:
		query := url.Values{}
		for name, values := range info.Query {
			query[name] = values
		}
		query["command"] = append(query["command"][:1:1], "...")
		shown.RawQuery = query.Encode()
	}
	return shown.String()
}

// takeAuditHeaders moves the leader's audit headers from its response to the recorder.
func takeAuditHeaders(w http.ResponseWriter, header http.Header) {
	created, annotations := header.Get(write.HeaderCreated), header.Get(write.HeaderAnnotations)
	header.Del(write.HeaderCreated)
	header.Del(write.HeaderAnnotations)
	rec, ok := w.(*recorder)
	if !ok {
		return
	}
	rec.created = created
	if annotations != "" {
		_ = json.Unmarshal([]byte(annotations), &rec.annotations) // the leader has encoded them
	}
}

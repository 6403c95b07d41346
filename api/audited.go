package api

import (
	"net"
	"net/http"
	"net/url"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/audit"
	"github.com/shepherd-project/shepherd/api/resource"
)

// What only the leader knows of a write, for the audit log of the server that has received
// it. These headers go no further.
const (
	headerCreated    = "Shepherd-Audit-Created"
	headerViolations = "Shepherd-Audit-Violations"
)

// Bounds of what a client can put into an event, in bytes.
const (
	maxAuditURI   = 2 << 10
	maxAuditAgent = 256
	maxAuditName  = 253 // no name of an object is longer
)

// isAudited says which requests the audit log tells of: what changes something or is
// refused, what reaches into pods, and whoever looks at Secrets.
func isAudited(info requestInfo, status int) bool {
	switch {
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return true
	case info.extension:
		return info.GVR.Resource != "" && (!isRead(info.Verb) || info.extensionLong && info.Verb != "watch")
	case !info.isResource():
		return false
	}
	return !isRead(info.Verb) || info.isPodStream() || info.isProxy() || info.Kind.Resource == "secrets"
}

// audit records a request whose answer begins now.
func (s *Server) audit(w *recorder, r *http.Request, info requestInfo, took time.Duration) {
	if !isAudited(info, w.status) && (isRead(info.Verb) || s.cfg.Paths.handler(info.Path) == nil) {
		return
	}
	if info.Verb == "" { // a stranger, whose request nobody has looked at
		info, _ = parseRequest(r)
	}
	now := s.now()
	e := &audit.Event{
		AuditID: string(resource.NewUID(&s.random)), Stage: audit.StageResponseComplete,
		RequestURI: shortened(auditURI(r.URL, info), maxAuditURI), Verb: info.Verb, UserAgent: shortened(r.UserAgent(), maxAuditAgent),
		ResponseStatus: audit.ResponseStatus{Code: w.status},
		Received:       metav1.NewMicroTime(now.Add(-took)), Reached: metav1.NewMicroTime(now), Annotations: w.notes,
	}
	if info.Verb == "watch" || info.extensionLong || info.isResource() && (info.isPodStream() || info.isProxy()) {
		e.Stage = audit.StageResponseStarted
	}
	id := identityFrom(r.Context())
	e.User = auditUser(id)
	if actor := impersonator(id); actor != nil {
		as := e.User
		e.User, e.ImpersonatedUser = auditUser(*actor), &as
	}
	if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		e.SourceIPs = []string{host}
	}
	if info.GVR.Resource != "" {
		short := func(text string) string { return shortened(text, maxAuditName) }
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

// auditURI is the request's URL without what may be secret: the arguments of a command,
// and what a program behind the server is asked.
func auditURI(u *url.URL, info requestInfo) string {
	shown := url.URL{Path: u.Path, RawPath: u.RawPath, RawQuery: u.RawQuery}
	switch {
	case info.extensionLong:
		shown.RawQuery = ""
	case !info.isResource():
	case info.isProxy():
		shown.RawQuery = ""
	case info.isPodStream() && len(info.Query["command"]) > 1:
		query := url.Values{}
		for name, values := range info.Query {
			query[name] = values
		}
		query["command"] = append(query["command"][:1:1], "...")
		shown.RawQuery = query.Encode()
	}
	return shown.String()
}

// takeAudited takes what the leader says for the audit log out of its answer.
func takeAudited(w http.ResponseWriter, header http.Header) {
	created, violations := header.Get(headerCreated), header.Get(headerViolations)
	header.Del(headerCreated)
	header.Del(headerViolations)
	rec, ok := w.(*recorder)
	if !ok {
		return
	}
	rec.created = created
	if violations != "" {
		rec.notes = map[string]string{"pod-security.kubernetes.io/audit-violations": violations}
	}
}

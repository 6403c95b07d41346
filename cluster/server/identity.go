package server

import (
	"crypto/x509"
	"net/http"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// identify is who a request's certificate stands for.
func (srv *instance) identify(r *http.Request) (pki.Identity, bool) {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return pki.Identity{}, false
	}
	id, err := srv.verifier.Verify(r.TLS.PeerCertificates, pki.RoleAgent, pki.RoleAdmin, pki.RoleUser)
	if err != nil {
		srv.logger.Debug("certificate refused", "remote", r.RemoteAddr, "reason", err)
		return pki.Identity{}, false
	}
	return id, id.Role != pki.RoleAgent || srv.nodeKeyGood(r.Context(), id.Name, r.TLS.PeerCertificates[0])
}

func (srv *instance) authenticate(r *http.Request) (apiserver.Identity, bool) {
	id, ok := srv.identify(r)
	if !ok {
		return apiserver.Identity{}, false
	}
	out := apiserver.Identity{User: id.User(), Groups: id.Groups()}
	switch id.Role {
	case pki.RoleAgent:
		out.Node = id.Name
		out.SetNodeKey(pki.CertKeyHash(r.TLS.PeerCertificates[0]))
	case pki.RoleUser:
		out.Groups = slices.Clone(r.TLS.PeerCertificates[0].Subject.Organization)
	}
	out.Groups = append(out.Groups, "system:authenticated")
	return out, true
}

// issueUser signs what authenticate will read.
func (srv *instance) issueUser(request *x509.CertificateRequest, life time.Duration) ([]byte, error) {
	return srv.home.CA.Established().Issue(pki.Request{
		Role: pki.RoleUser, Name: request.Subject.CommonName, Groups: request.Subject.Organization, Public: request.PublicKey, TTL: life,
	}, srv.now())
}

// tokenOwner is whose token a request has.
func (srv *instance) tokenOwner(r *http.Request) (string, bool) {
	id, _, ok := srv.api.ByToken(r)
	return id.Payer(), ok
}

package server

import (
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// timeWait is how long a server that starts waits for the cluster time before it renews its
// certificates by its own clock. Without a quorum there is no other, and the administrator must
// get in.
const timeWait = 3 * time.Second

var (
	errNoTime   = errors.New("this server has not learned the cluster time from a leader yet")
	errBadToken = errors.New("the bearer token is invalid or has expired")
)

// dated puts the cluster time into the Date header, by which agents renew their certificate and
// their pods' tokens, and adds the stage of the CA. It also handles client certificates that are not valid at that time.
func (srv *instance) dated(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		knowsTime := srv.node.KnowsTime()
		now := srv.node.Now()
		if knowsTime {
			w.Header().Set("Date", now.Format(http.TimeFormat))
		} else {
			w.Header()["Date"] = nil // or net/http would add this machine's
		}
		if stage := srv.ca.announced.Load(); stage != nil {
			w.Header().Set(join.HeaderCAStage, *stage)
		}
		if err := srv.outOfDate(r, now); err != nil {
			w.Header().Set("Connection", "close") // a renewed certificate needs a new connection
			if !knowsTime {                       // the fault may be this server's, so the client should try another
				unavailable(w, fmt.Errorf("%w; %w", err, errNoTime))
				return
			}
		}
		if !knowsTime {
			var err error
			if r, err = srv.checkAgain(r); err != nil {
				unavailable(w, err)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

func unavailable(w http.ResponseWriter, cause error) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = w.Write(wire.FailureStatus(http.StatusServiceUnavailable, "ServiceUnavailable", cause.Error())) // if it fails, the client has gone
}

// checkAgain is for a request whose certificate or token is judged by this machine's clock. It reads
// and writes no state until the cluster time has confirmed that. Status and health need neither.
func (srv *instance) checkAgain(r *http.Request) (*http.Request, error) {
	check := func(now time.Time) error { return srv.outOfDate(r, now) }
	if srv.reliesOnToken(r) {
		check = func(time.Time) error {
			if _, _, ok := srv.api.ByToken(r); !ok {
				return errBadToken
			}
			return nil
		}
		if err := check(srv.node.Now()); err != nil { // the fault may be this server's clock, so it is no 401
			return r, fmt.Errorf("%w; %w", err, errNoTime)
		}
	} else if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return r, nil
	} else if _, err := srv.verifier.Verify(r.TLS.PeerCertificates, pki.RoleServer); err == nil {
		return r, nil // its dates do not count
	}
	ctx := consensus.WithTimeCheck(r.Context(), check)
	var err error
	if q := r.URL.Query(); q.Get("resourceVersion") != "" || q.Get("continue") != "" { // these take no read index of their own
		err = apiConsensus{srv.node, srv}.ReadIndex(ctx)
	}
	return r.WithContext(ctx), err
}

// reliesOnToken reports whether only a token of the API can authenticate a request. A join token
// is not one, and a public path needs none.
func (srv *instance) reliesOnToken(r *http.Request) bool {
	if !srv.api.HasToken(r) || r.URL.Path == wire.PathJoin || srv.api.IsPublic(r.URL.Path) {
		return false
	}
	_, byCertificate := srv.identify(r)
	return !byCertificate
}

// outOfDate returns why a request's certificate is refused, if only its dates are wrong.
func (srv *instance) outOfDate(r *http.Request, now time.Time) error {
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil
	}
	if leaf := r.TLS.PeerCertificates[0]; !now.Before(leaf.NotBefore) && !now.After(leaf.NotAfter) {
		return nil
	}
	if _, err := srv.verifier.Verify(r.TLS.PeerCertificates); errors.Is(err, pki.ErrExpired) || errors.Is(err, pki.ErrNotYet) {
		return err
	}
	return nil
}

package ui

import (
	"crypto/rand"
	"crypto/subtle"
	"net/http"
	"net/url"
	"strings"
	"sync"
)

const notSignedIn = "This browser is not signed in."

// session trades one-time tokens, which end up in terminals and browser histories, for a key
// that does not. The key travels in a header: a cookie would go to every loopback port.
type session struct {
	key      string
	announce func(token string) // called with each later token

	mu    sync.Mutex
	token string
}

func newSession(announce func(string)) *session {
	return &session{key: rand.Text(), token: rand.Text(), announce: announce}
}

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

func (s *session) login(w http.ResponseWriter, r *http.Request) {
	var body struct{ Token string }
	if !readJSON(w, r, &body) {
		return
	}
	if !s.redeem(body.Token) {
		http.Error(w, "This link was already used, or is from another run.", http.StatusUnauthorized)
		return
	}
	writeJSON(w, map[string]string{"key": s.key})
}

func (s *session) redeem(token string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !equal(token, s.token) {
		return false
	}
	s.token = rand.Text()
	s.announce(s.token)
	return true
}

func (s *session) require(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !equal(r.Header.Get("Authorization"), "Bearer "+s.key) {
			http.Error(w, notSignedIn, http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// loopbackOnly defeats DNS rebinding. Any port is allowed, because an SSH tunnel can change it.
func loopbackOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch strings.ToLower((&url.URL{Host: r.Host}).Hostname()) {
		case "127.0.0.1", "::1", "localhost":
			next.ServeHTTP(w, r)
		default:
			http.Error(w, "unexpected Host header: use the link that sheepctl ui printed", http.StatusForbidden)
		}
	})
}

// sameOriginOnly refuses requests of other pages, reads too, and keeps responses from running
// in this origin: those of pod and Service proxies are written by workloads.
func sameOriginOnly(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", "sandbox; default-src 'none'")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.Header().Set("Cache-Control", "no-store")
		origin, site := r.Header.Get("Origin"), r.Header.Get("Sec-Fetch-Site")
		otherOrigin := origin != "" && origin != "http://"+r.Host
		otherSite := site != "" && site != "same-origin" && site != "none"
		if otherOrigin || otherSite {
			http.Error(w, "cross-origin request refused", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

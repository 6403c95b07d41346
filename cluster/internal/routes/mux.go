package routes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// Guard admits one kind of caller, and returns the name in its certificate, if it has one. It reads nothing of the body.
type Guard func(*http.Request) (name string, _ error)

// Guards has a Guard for each kind of caller. A kind without one admits nobody.
type Guards map[Who]Guard

// Mux serves routes to the callers that the table names.
type Mux struct {
	mux    *http.ServeMux
	guards Guards
	wrap   func(rpc.Handler) rpc.Handler
	// ByRBAC has the handlers of the paths for AdminCertificateOrRBAC, without a Guard, for the API.
	ByRBAC map[string]rpc.Handler
}

// NewMux returns a Mux without routes.
func NewMux(guards Guards) Mux {
	unchanged := func(h rpc.Handler) rpc.Handler { return h }
	return Mux{http.NewServeMux(), guards, unchanged, map[string]rpc.Handler{}}
}

func (m Mux) ServeHTTP(w http.ResponseWriter, r *http.Request) { m.mux.ServeHTTP(w, r) }

// Wrapped returns a Mux that adds its routes to m, each inside wrap. wrap also sees the errors of the Guard.
func (m Mux) Wrapped(wrap func(rpc.Handler) rpc.Handler) Mux {
	m.wrap = wrap
	return m
}

// Handle adds a route by a pattern of http.ServeMux. It panics if the table has no row for the path.
func (m Mux) Handle(pattern string, serve rpc.Handler) {
	path := pattern[strings.IndexByte(pattern, '/'):]
	rule := For(path)
	switch rule.Who {
	case 0:
		panic(fmt.Sprintf("the table of routes has no row for %s", pattern))
	case AdminCertificateOrRBAC:
		m.ByRBAC[path] = serve
	}
	guard := m.guards[rule.Who]
	m.mux.Handle(pattern, m.wrap(func(w http.ResponseWriter, r *http.Request) error {
		if guard == nil {
			return rpc.Errorf(http.StatusUnauthorized, "nobody may use this route here")
		}
		name, err := guard(r)
		if err != nil {
			return rule.refuse(err)
		}
		return serve(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, name)))
	}))
}

func (r Rule) refuse(reason error) error {
	switch {
	case r.refusal == "":
		return reason
	case errors.Is(reason, pki.ErrForeign): // the reason says whether the CA was replaced
		return rpc.Errorf(http.StatusUnauthorized, "%s: %w", r.refusal, reason)
	}
	return rpc.Errorf(http.StatusUnauthorized, "%s", r.refusal)
}

type callerKey struct{}

// Caller returns the name that the Guard has returned: a server's ID, or a node's name.
func Caller(r *http.Request) string {
	name, _ := r.Context().Value(callerKey{}).(string)
	return name
}

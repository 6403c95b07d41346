package proxy

import (
	"errors"
	"net/http"
	"regexp"
	"strings"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// rule is a compiled routetable.Rule.
type rule struct {
	*routetable.Rule
	// Response replaces that of the table, which is immutable.
	Response   *routetable.Response
	path       string // decoded; a prefix has no trailing slash
	pathRegexp *regexp.Regexp
	targets    []target
	weight     uint64 // of all targets
	canary     *canary
	counters   *counters
	traffic    *traffic
}

type target struct {
	*routetable.Target
	backend *backend // nil: the reference is invalid
}

// compileRule returns a rule even with an error.
func compileRule(from *routetable.Rule, backendOf func(key string) *backend, compileWhole regexpCompiler) (*rule, error) {
	u := &rule{Rule: from, Response: from.Response}
	if u.Level > 0 && u.Level <= routetable.RuleLevel {
		u.Response = nil
	}
	var err error
	switch m := from.Match; m.PathType {
	case routetable.PathPrefix:
		u.path = strings.TrimSuffix(routetable.CleanPath(m.Path), "/")
	case routetable.PathExact:
		u.path = routetable.CleanPath(m.Path)
	case routetable.PathRegexp:
		u.pathRegexp, err = compileWhole(m.Path)
	}
	for i := range from.Targets {
		t := &from.Targets[i]
		u.targets = append(u.targets, target{t, backendOf(t.Backend)})
		u.weight += uint64(t.Weight)
	}
	if c := from.Canary; c != nil {
		var canaryErr error
		u.canary, canaryErr = compileCanary(c, backendOf, compileWhole)
		err = errors.Join(err, canaryErr)
	}
	if u.Response != nil && (u.Response.Status < 200 || u.Response.Status > 599) || u.Location != nil && u.Location.Status/100 != 3 ||
		u.Redirect != nil && u.Redirect.Status != 0 && u.Redirect.Status/100 != 3 {
		err = errors.Join(err, errors.New("invalid status code"))
	}
	return u, err
}

type regexpCompiler func(expression string) (*regexp.Regexp, error)

func changeHeaders(h http.Header, c *routetable.HeaderChanges) {
	for _, s := range c.Set {
		h.Set(s.Name, s.Value)
	}
	for _, a := range c.Add {
		h.Add(a.Name, a.Value)
	}
	for _, name := range c.Remove {
		h.Del(name)
	}
}

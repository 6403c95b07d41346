package proxy

import (
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/routetable"
)

// rule is a compiled routetable.Rule.
type rule struct {
	routetable.Rule
	path           string // decoded; a prefix has no trailing slash
	pathRegexp     *regexp.Regexp
	headers, query []valueMatch
	targets        []target
	weight         uint64 // of all targets
	canary         *canary
	counters       *counters
}

type valueMatch struct {
	name, value string
	regexp      *regexp.Regexp
}

type target struct {
	*routetable.Target
	backend *backend // nil: the reference is invalid
}

// compileRule returns a rule even with an error. It then responds with 500 to whatever its valid
// conditions select: to skip it could send those requests to a route that is less protected.
func compileRule(from *routetable.Rule, backends map[string]*backend, compileWhole regexpCompiler) (*rule, error) {
	u := &rule{Rule: *from}
	if u.Level > 0 && u.Level <= routetable.RuleLevel {
		u.Response = nil
	}
	var err error
	switch m := from.Match; m.PathType {
	case routetable.PathPrefix:
		u.path = strings.TrimSuffix(decodeRulePath(m.Path), "/")
	case routetable.PathExact:
		u.path = decodeRulePath(m.Path)
	case routetable.PathRegexp:
		u.pathRegexp, err = compileWhole(m.Path)
	default:
		err = fmt.Errorf("unknown path type %q", m.PathType)
	}
	var headerErr, queryErr error
	u.headers, headerErr = compileValues(from.Match.Headers, compileWhole, http.CanonicalHeaderKey)
	u.query, queryErr = compileValues(from.Match.Query, compileWhole, func(name string) string { return name })
	for i := range from.Targets {
		t := &from.Targets[i]
		u.targets = append(u.targets, target{t, backends[t.Backend]})
		u.weight += uint64(t.Weight)
	}
	if c := from.Canary; c != nil {
		var canaryErr error
		u.canary, canaryErr = compileCanary(c, backends, compileWhole)
		err = errors.Join(err, canaryErr)
	}
	if u.Response != nil && (u.Response.Status < 200 || u.Response.Status > 599) || u.Location != nil && u.Location.Status/100 != 3 ||
		u.Redirect != nil && u.Redirect.Status != 0 && u.Redirect.Status/100 != 3 {
		err = errors.Join(err, errors.New("invalid status code"))
	}
	if err = errors.Join(err, headerErr, queryErr); err != nil {
		u.Response = &routetable.Response{Status: http.StatusInternalServerError, Body: "The route is invalid.\n"}
	}
	return u, err
}

type regexpCompiler func(expression string) (*regexp.Regexp, error)

func compileValues(from []routetable.ValueMatch, compileWhole regexpCompiler, canonical func(string) string) (valid []valueMatch, failed error) {
	for _, m := range from {
		v := valueMatch{name: canonical(m.Name), value: m.Value}
		if m.Regexp {
			var err error
			if v.regexp, err = compileWhole(m.Value); err != nil {
				failed = errors.Join(failed, err)
				continue
			}
		}
		valid = append(valid, v)
	}
	return valid, failed
}

func (m *valueMatch) matches(value string) bool {
	if m.regexp != nil {
		return m.regexp.MatchString(value)
	}
	return value == m.value
}

func (u *rule) matches(x *exchange) bool {
	r := x.request
	if !u.matchesPath(x.path.decoded) || u.Match.Method != "" && u.Match.Method != r.Method {
		return false
	}
	for i := range u.headers {
		m := &u.headers[i]
		values := r.Header[m.name]
		if m.name == "Host" { // net/http has moved it out of the header
			values = []string{r.Host}
		}
		if !slices.ContainsFunc(values, m.matches) {
			return false
		}
	}
	for i := range u.query {
		if x.query == nil {
			x.query = r.URL.Query()
		}
		if values := x.query[u.query[i].name]; len(values) == 0 || !u.query[i].matches(values[0]) {
			return false
		}
	}
	return true
}

func (u *rule) matchesPath(path string) bool {
	switch {
	case u.pathRegexp != nil:
		return u.pathRegexp.MatchString(path)
	case u.Match.PathType == routetable.PathExact:
		return path == u.path
	}
	return strings.HasPrefix(path, u.path) && (len(path) == len(u.path) || path[len(u.path)] == '/')
}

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

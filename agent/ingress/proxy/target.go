package proxy

import (
	"encoding/binary"
	"math/rand/v2"
	"net/http"
	"regexp"

	"github.com/cespare/xxhash/v2"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// chooseTarget sets the target, which may be nil, and the endpoint to try first.
func (x *exchange) chooseTarget() {
	u := x.rule
	for i := range u.targets {
		if x.resume(&u.targets[i]) {
			return
		}
	}
	if u.canary != nil && x.resume(&u.canary.target) {
		return
	}
	x.target = u.pickTarget()
	if u.canary != nil && u.canary.selects(x.request) {
		x.target = &u.canary.target
	}
	if t := x.target; t != nil && t.backend != nil && t.HashBy != "" {
		x.preferred = t.backend.byHash(x.expand(t.HashBy, verbatim))
	}
}

// pickTarget draws one by weight. It returns nil if all weights are zero.
func (u *rule) pickTarget() *target {
	if u.weight == 0 {
		return nil
	}
	n := rand.Uint64N(u.weight)
	for i := range u.targets {
		weight := uint64(u.targets[i].Weight)
		if n < weight {
			return &u.targets[i]
		}
		n -= weight
	}
	return nil
}

// canary is a compiled routetable.Canary.
type canary struct {
	*routetable.Canary
	target      target
	headerValue *regexp.Regexp
}

func compileCanary(from *routetable.Canary, backendOf func(key string) *backend, compileWhole regexpCompiler) (c *canary, err error) {
	c = &canary{Canary: from, target: target{&from.Target, backendOf(from.Target.Backend)}}
	if from.HeaderValue != "" {
		c.headerValue, err = compileWhole(from.HeaderValue)
	}
	return c, err
}

func (c *canary) selects(r *http.Request) bool {
	if b := c.target.backend; b == nil || len(b.set.Load().usable) == 0 {
		return false
	}
	if values := r.Header.Values(c.Header); len(values) > 0 {
		switch value := values[0]; {
		case c.headerValue == nil && (value == "always" || value == "never"):
			return value == "always"
		case c.headerValue != nil && c.headerValue.MatchString(value):
			return true
		}
	}
	if cookie, err := r.Cookie(c.Cookie); err == nil && (cookie.Value == "always" || cookie.Value == "never") {
		return cookie.Value == "always"
	}
	return rand.Uint32N(max(c.Total, 1)) < c.Target.Weight
}

// byHash is rendezvous hashing, so all nodes agree, and few keys move when the endpoints change.
func (b *backend) byHash(key string) (best *endpoint) {
	var highest uint64
	short := string(binary.BigEndian.AppendUint64(nil, xxhash.Sum64String(key)))
	for _, e := range b.set.Load().usable {
		if score := xxhash.Sum64String(short + e.id); score >= highest {
			best, highest = e, score
		}
	}
	return best
}

// nextEndpoint returns the one for the next attempt, or nil. The preferred one may be busy, but not failing.
func (x *exchange) nextEndpoint() *endpoint {
	if x.pin != nil {
		return x.pinnedEndpoint()
	}
	if e := x.preferred; e != nil && len(x.tried) == 0 {
		if !e.failing.Load() {
			return e
		}
		e.probe()
	}
	picked := x.target.backend.pickAfter(x.tried, x.left)
	if picked != nil && len(x.tried) == 0 {
		return x.assign(picked)
	}
	return picked
}

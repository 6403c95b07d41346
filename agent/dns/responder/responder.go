package responder

import (
	"errors"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/net/dns/dnsmessage"
)

// maxAliases is how many names may stand between a question and its answer.
const maxAliases = 8

// Responder answers questions. It is safe for concurrent use.
type Responder struct {
	circled  atomic.Int64 // when it was last told of a circle, in seconds
	view     atomic.Pointer[view]
	outside  *forwarder
	counters *Counters
}

// view is what is known at one time.
type view struct {
	*Names
	*directory
}

// New returns a responder that knows no name yet.
func New() *Responder { return newResponder(&Counters{}) }

func newResponder(counters *Counters) *Responder {
	r := &Responder{outside: newForwarder(), counters: counters}
	r.outside.cache.published = &counters.CacheEntries
	r.Set(&Names{})
	return r
}

// Set replaces all names. They must not be changed afterwards.
func (r *Responder) Set(n *Names) { r.view.Store(&view{n, newDirectory(n)}) }

// answer returns the answer to a message, nil if there must be none, or a
// function that waits for it.
func (r *Responder) answer(msg []byte, client netip.Addr, tcp bool) (reply []byte, later func() []byte) {
	received := time.Now()
	q, err := readQuestion(msg, tcp)
	if code := codeError(0); errors.As(err, &code) {
		reply = q.refuse(dnsmessage.RCode(code))
	} else if err != nil {
		return nil, nil
	} else {
		reply, later = r.resolve(q, client)
	}
	if len(msg) == headerSize { // the agent's health check
		return reply, nil
	}
	r.counters.countRequest(q, len(msg), client, tcp)
	if wait := later; wait != nil {
		return nil, func() []byte { return r.counters.countResponse(wait(), tcp, received) }
	}
	return r.counters.countResponse(reply, tcp, received), nil
}

// resolve is answer for a valid query.
func (r *Responder) resolve(q *question, client netip.Addr) (reply []byte, later func() []byte) {
	v := r.view.Load()
	found, own := v.find(q.name, q.Type)
	if own && found.alias == "" {
		rotate(found.answers)
		return q.build(found), nil
	}
	if own {
		return r.follow(v, q, found, client)
	}
	if r.outside.asker.own(q.Name) { // answered at once, so that the next server is asked
		r.circle(client)
		return q.refuse(dnsmessage.RCodeServerFailure), nil
	}
	k := q.key(q.name)
	if a := r.outside.known(k, time.Now()); a != nil {
		r.counters.CacheHits[a.cacheKind()].Add(1)
		return a.forQuestion(q, time.Now()), nil
	}
	r.counters.CacheMisses.Add(1)
	return nil, func() []byte {
		a, err := r.outside.find(client, v.serversFor(k.name), k)
		if err != nil {
			return q.refuse(dnsmessage.RCodeServerFailure)
		}
		return a.forQuestion(q, time.Now())
	}
}

// circle tells, now and then, that a name server asks whoever asks it.
func (r *Responder) circle(from netip.Addr) {
	now := time.Now().Unix()
	if last := r.circled.Load(); now-last > 3600 && r.circled.CompareAndSwap(last, now) {
		say("DNS forwarding loop detected (from %v): set other upstream servers with --dns-servers", from)
	}
}

// follow answers with the names that an alias leads to, and what they stand for.
func (r *Responder) follow(v *view, q *question, found result, client netip.Addr) ([]byte, func() []byte) {
	total, name := result{own: true}, q.Name
	for found.alias != "" {
		target := toName(found.alias)
		total.answers = append(total.answers, dnsmessage.Resource{
			Header: dnsmessage.ResourceHeader{Name: name, TTL: ttl}, Body: &dnsmessage.CNAMEResource{CNAME: target}})
		if q.Type == dnsmessage.TypeCNAME {
			return q.build(total), nil
		}
		if len(total.answers) > maxAliases {
			return q.refuse(dnsmessage.RCodeServerFailure), nil // they lead in a circle
		}
		next, own := v.find(found.alias, q.Type)
		if !own {
			k := q.key(found.alias)
			return nil, func() []byte { return r.finish(v, q, total, k, client) }
		}
		found, name = next, target
	}
	rotate(found.answers)
	for _, a := range found.answers {
		a.Header = dnsmessage.ResourceHeader{Name: name, TTL: ttl}
		total.answers = append(total.answers, a)
	}
	total.code, total.authority = found.code, found.authority
	return q.build(total), nil
}

// finish adds what other servers know of the last name.
func (r *Responder) finish(v *view, q *question, total result, k key, client netip.Addr) []byte {
	a, err := r.outside.find(client, v.serversFor(k.name), k)
	if err != nil {
		return q.refuse(dnsmessage.RCodeServerFailure)
	}
	more, err := a.resources(time.Now())
	if err != nil {
		return q.refuse(dnsmessage.RCodeServerFailure)
	}
	total.answers, total.code = append(total.answers, more...), a.code
	return q.build(total)
}

package responder

import (
	"container/list"
	"sync/atomic"

	"golang.org/x/net/dns/dnsmessage"
)

const (
	// cacheBytes is how much memory answers from outside may take.
	cacheBytes = 4 << 20
	// entryBytes is about what an entry takes beside its message.
	entryBytes = 400
)

// key is what an answer is kept under.
type key struct {
	name             string // in lower case
	kind             dnsmessage.Type
	secure, checking bool // with signatures; unchecked
}

func (q *question) key(name string) key {
	return key{name: name, kind: q.Type, secure: q.secure, checking: !q.header.CheckingDisabled}
}

// cache keeps answers, also when their time is over: a server may be gone when
// they are asked for again. One that was asked for once only goes before those
// that were asked for again, so a client that asks for anything does not take
// away what others use.
type cache struct {
	entries map[key]*list.Element
	once    list.List // the newest first
	again   list.List
	bytes   int
	limit   int

	counts    [2]int            // of entries, by answer.cacheKind
	published *[2]atomic.Uint64 // gets the counts; may be nil
}

type entry struct {
	key    key
	answer *answer
	again  bool
}

func newCache(limit int) *cache { return &cache{entries: map[key]*list.Element{}, limit: limit} }

func (e *entry) size() int {
	return len(e.answer.msg) + 6*cap(e.answer.records) + len(e.key.name) + entryBytes
}

func (c *cache) get(k key) *answer {
	el := c.entries[k]
	if el == nil {
		return nil
	}
	e := el.Value.(*entry)
	if e.again {
		c.again.MoveToFront(el)
	} else {
		e.again = true
		c.once.Remove(el)
		c.entries[k] = c.again.PushFront(e)
	}
	return e.answer
}

func (c *cache) put(k key, a *answer) {
	if a.life == 0 && len(a.records) > 0 && a.records[0].section == 1 {
		c.remove(k) // records with TTL 0 are for one query, and are not served stale
		return
	}
	if el := c.entries[k]; el != nil {
		e := el.Value.(*entry)
		c.account(e, -1)
		e.answer = a
		c.account(e, 1)
	} else {
		e := &entry{key: k, answer: a}
		c.entries[k] = c.once.PushFront(e)
		c.account(e, 1)
	}
	for c.bytes > c.limit {
		from := &c.once
		if from.Len() == 0 || from.Len() == 1 && c.again.Len() > 0 { // the newest one stays
			from = &c.again
		}
		c.remove(from.Back().Value.(*entry).key)
	}
}

func (c *cache) remove(k key) {
	el := c.entries[k]
	if el == nil {
		return
	}
	c.once.Remove(el) // it is in one of the two
	c.again.Remove(el)
	delete(c.entries, k)
	c.account(el.Value.(*entry), -1)
}

// account adds an entry to the totals, or with sign -1 subtracts it.
func (c *cache) account(e *entry, sign int) {
	kind := e.answer.cacheKind()
	c.bytes += sign * e.size()
	if c.counts[kind] += sign; c.published != nil {
		c.published[kind].Store(uint64(c.counts[kind]))
	}
}

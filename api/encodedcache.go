package api

import (
	"sync"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/fsm"
)

// encodedCache remembers encoded object versions within a bound of bytes: a list, and a change
// that many watchers see, are encoded once. It is safe for concurrent use; its bytes are read-only.
//
// Chance decides what has to go. The least recently used one would be the wrong choice:
// in a list that is longer than the cache, that is the one that the next such list needs
// first, and nothing would ever be found.
type encodedCache struct {
	max int

	mu    sync.Mutex
	bytes int                   // guarded by mu
	all   map[encodedKey][]byte // guarded by mu
}

// encodedKey names an object version, the kind that shows it, and an encoding.
type encodedKey struct {
	object     fsm.Key
	revision   uint64
	former     bool // see objectVersion
	as         schema.GroupVersion
	definition uint64 // the revision of the CRD
	encoding   encoding
	second     int64 // of a table, whose ages change
}

func encodedCost(data []byte) int {
	const entry = 320 // bytes of key and map
	return cap(data) + entry
}

// newEncodedCache makes a cache of about max bytes; 0 remembers nothing.
func newEncodedCache(max int) *encodedCache {
	return &encodedCache{max: max, all: map[encodedKey][]byte{}}
}

func (c *encodedCache) get(key encodedKey) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.all[key]
}

func (c *encodedCache) add(key encodedKey, data []byte) {
	cost := encodedCost(data)
	if cost > c.max {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.all[key] != nil {
		return // another request was faster, and its bytes may be shared already
	}
	for other, old := range c.all { // in an order of chance
		if c.bytes+cost <= c.max {
			break
		}
		c.bytes -= encodedCost(old)
		delete(c.all, other)
	}
	c.all[key] = data
	c.bytes += cost
}

package codec

import (
	"sync"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/fsm"
)

// Cache remembers encoded object versions within a bound of bytes: a list, and a change
// that many watchers see, are encoded once. It is safe for concurrent use; its bytes are read-only.
//
// Chance decides what has to go. The least recently used one would be the wrong choice:
// in a list that is longer than the cache, that is the one that the next such list needs
// first, and nothing would ever be found.
type Cache struct {
	max int

	mu    sync.Mutex
	bytes int                 // guarded by mu
	all   map[CacheKey][]byte // guarded by mu
}

// CacheKey names an object version, the kind that shows it, and an encoding.
type CacheKey struct {
	Object     fsm.Key
	Revision   uint64
	Previous   bool // see ObjectVersion
	As         schema.GroupVersion
	Definition uint64 // the revision of the CRD
	Encoding   Encoding
	UnixTime   int64 // of a table, whose ages change
}

func cacheCost(data []byte) int {
	const entry = 320 // bytes of key and map
	return cap(data) + entry
}

// NewCache makes a cache of about max bytes; 0 remembers nothing.
func NewCache(max int) *Cache {
	return &Cache{max: max, all: map[CacheKey][]byte{}}
}

func (c *Cache) Get(key CacheKey) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.all[key]
}

func (c *Cache) Add(key CacheKey, data []byte) {
	cost := cacheCost(data)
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
		c.bytes -= cacheCost(old)
		delete(c.all, other)
	}
	c.all[key] = data
	c.bytes += cost
}

package resource

import (
	"sync"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource/internal/sharedspec"
	"github.com/shepherd-project/shepherd/fsm"
)

// Decoder decodes stored objects and caches the results by object version, up to a size limit. It is
// safe for concurrent use, and a hit takes no lock.
//
// Eviction is random with a second chance for entries that were read again. LRU would miss every
// object of a repeated scan that is larger than the cache.
//
// Its results are SHARED and read-only: DeepCopy before any change. A build with the tag shepherddebug
// encodes each result again when it is used and panics if it was changed.
type Decoder struct {
	maxBytes int
	cache    sync.Map // *cacheEntry by revision, which is unique to an object version

	reads, decodes atomic.Uint64

	registries registryCache
	specs      sharedspec.Cache

	mu      sync.Mutex
	bytes   int
	entries []*cacheEntry
	rng     uint64 // state of the generator that picks victims
}

type cacheEntry struct {
	key      fsm.Key
	obj      runtime.Object
	cost     int
	revision uint64
	used     atomic.Bool // read since eviction last looked at it
	mutation mutationDetector
}

// NewDecoder returns a Decoder that caches about maxBytes of decoded objects. With maxBytes <= 0 it
// caches no objects, but pods with equal specs still share memory.
func NewDecoder(maxBytes int) *Decoder {
	return &Decoder{maxBytes: maxBytes}
}

// decodedFactor estimates the size of a decoded object from its encoded bytes.
const (
	decodedFactor  = 4
	customFactor   = 16 // maps take more than structs
	capacityFactor = 2  // for the unused capacity of slices and maps
	decodedBase    = 1024
)

// Decode returns the typed object of a stored one. It is shared and read-only.
func (d *Decoder) Decode(o *fsm.Object) (runtime.Object, error) {
	d.reads.Add(1)
	if e := d.get(o); e != nil {
		e.mutation.check(o.Key, e.obj)
		return e.obj, nil
	}
	d.decodes.Add(1)
	obj, err := decode(o, &d.specs)
	if err != nil {
		return nil, err
	}
	d.add(o, obj)
	return obj, nil
}

// Has reports whether Decode would find the object in the cache.
func (d *Decoder) Has(o *fsm.Object) bool { return d.get(o) != nil }

// Bytes returns the estimated size of the cache.
func (d *Decoder) Bytes() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.bytes
}

// Stats counts the calls of Decode, and those of them that missed the cache.
func (d *Decoder) Stats() (reads, decodes uint64) { return d.reads.Load(), d.decodes.Load() }

func (d *Decoder) get(o *fsm.Object) *cacheEntry {
	if d.maxBytes <= 0 { // also the zero Decoder
		return nil
	}
	found, _ := d.cache.Load(o.Modified)
	e, ok := found.(*cacheEntry)
	if !ok || e.key != o.Key {
		return nil
	}
	if !e.used.Load() {
		e.used.Store(true)
	}
	return e
}

func (d *Decoder) add(o *fsm.Object, obj runtime.Object) {
	cost := decodedBase + decodedFactor*len(o.Data)
	if len(o.Data) >= LargeObject && d.maxBytes > 0 { // its structure matters more than its length
		cost = decodedBase + capacityFactor*int(Weight(o))
	} else if _, ok := obj.(*Custom); ok {
		cost = decodedBase + customFactor*len(o.Data)
	}
	if o.Modified == 0 || cost > d.maxBytes { // 0: not from a store
		return
	}
	e := &cacheEntry{key: o.Key, obj: obj, cost: cost, revision: o.Modified, mutation: newMutationDetector(obj)}
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, known := d.cache.LoadOrStore(e.revision, e); known {
		return // another reader was faster
	}
	for d.bytes += cost; d.bytes > d.maxBytes; {
		d.evictLocked()
	}
	d.entries = append(d.entries, e)
}

// maxSecondChances limits the entries that one eviction looks at.
const maxSecondChances = 4

func (d *Decoder) evictLocked() {
	var i int
	for range maxSecondChances {
		d.rng = d.rng*6364136223846793005 + 1442695040888963407 // Knuth's linear congruential generator
		if i = int(d.rng>>33) % len(d.entries); !d.entries[i].used.Swap(false) {
			break
		}
	}
	d.removeLocked(i)
}

// Expire drops the objects that were not read since the last call. Otherwise a small cluster would fill
// the cache with outdated versions and deleted objects.
func (d *Decoder) Expire() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := 0; d.bytes > 0 && i < len(d.entries); {
		if d.entries[i].used.Swap(false) {
			i++
		} else {
			d.removeLocked(i)
		}
	}
}

func (d *Decoder) removeLocked(i int) {
	d.cache.Delete(d.entries[i].revision)
	d.bytes -= d.entries[i].cost
	last := len(d.entries) - 1
	d.entries[i], d.entries[last] = d.entries[last], nil
	d.entries = d.entries[:last]
}

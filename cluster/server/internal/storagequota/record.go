// Package storagequota derives the default storage quota from the memory of the smallest voter.
//
// Every server holds the whole state, so a state that fits only the leader kills its followers, and
// again after each restart. The leader polls the voters and replicates their memory in a record. So
// a voter counts while it is down, under any leader.
//
// A smaller voter must not stop a working cluster either. If the state is already too large for the
// lower quota, the record gets a floor that leaves room to work, and sheepctl doctor fails.
package storagequota

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/shepherd-project/shepherd/fsm"
)

// key holds the record. Older releases keep a reservation that they do not know.
var key = fsm.Key{Resource: fsm.ReservationResource, Name: "storagequota/voters"}

// record is stored as JSON. All numbers are bytes.
type record struct {
	// Memory has the last report of each voter, by ID; 0 if it has made none.
	Memory map[string]int64 `json:"memory"`
	// Floor is the quota while the state is too large for the smallest voter, and otherwise 0.
	Floor int64 `json:"floor,omitempty"`
}

// decode returns the empty record for nil, and with an error.
func decode(o *fsm.Object) (r record, err error) {
	if o == nil {
		return r, nil
	}
	if err := json.Unmarshal(o.Data, &r); err != nil {
		return record{}, fmt.Errorf("read %s: %w", key, err)
	}
	return r, nil
}

// quotaFor is the quota that suits a server's memory.
func quotaFor(memory int64) int64 { return max(memory/10, 1) }

// smallest returns the voter with the least memory; "" and no limit if none has reported.
func (r record) smallest() (id string, memory int64) {
	memory = math.MaxInt64
	for _, voter := range slices.Sorted(maps.Keys(r.Memory)) {
		if m := r.Memory[voter]; m > 0 && m < memory {
			id, memory = voter, m
		}
	}
	return id, memory
}

func (r record) quota() int64 {
	_, memory := r.smallest()
	return max(quotaFor(memory), r.Floor)
}

// complete reports whether all voters have reported. Only then does every leader enforce the record.
func (r record) complete() bool {
	return len(r.Memory) > 0 && !slices.Contains(slices.Collect(maps.Values(r.Memory)), 0)
}

func (r record) equal(other record) bool {
	return r.Floor == other.Floor && maps.Equal(r.Memory, other.Memory)
}

// next returns the record for these voters and a state of that size. A voter without a report keeps its
// last one. The floor is set only when the voters' memory changes, so growth alone never raises it.
func (r record) next(voters []string, reports map[string]int64, size int64) record {
	next, largest := record{Memory: map[string]int64{}, Floor: r.Floor}, int64(0)
	for _, id := range voters {
		memory, reported := reports[id]
		if !reported {
			memory = r.Memory[id]
		}
		next.Memory[id], largest = memory, max(largest, memory)
	}
	_, smallest := next.smallest()
	needed := size + size/4
	if !maps.Equal(r.Memory, next.Memory) {
		next.Floor = max(needed, min(2*size, smallest/4))
		// A cluster that was full before gains nothing.
		switch former := quotaFor(largest); {
		case r.complete():
			next.Floor = min(next.Floor, r.quota())
		case next.complete() && size <= former+former/4:
			next.Floor = min(next.Floor, former)
		}
	}
	if min(needed, next.Floor) <= quotaFor(smallest) {
		next.Floor = 0
	}
	return next
}

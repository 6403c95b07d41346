package service

import "encoding/binary"

// A client of a sticky front is sent to a slot by its address, and each slot
// belongs to one target. That needs no state, so all nodes agree, also after a
// restart. When an endpoint goes only its own clients move, and a new one takes over
// its share. affinity.go adds sessions on top.
const (
	slotsEach  = 4 // at least, for each target
	slotsLeast = 64
	slotsMost  = 1 << 12
)

// spreads are the slots of lists of targets. Most lists stay the same from one plan to the
// next, and long ones take long.
type spreads map[string][]Target

// of returns the slots of a list, which the plan before may have had, too.
func (s spreads) of(targets []Target, before spreads) []Target {
	name := make([]byte, 0, 6*len(targets))
	for _, t := range targets {
		name = binary.BigEndian.AppendUint16(append(name, t.Addr().AsSlice()...), t.Port)
	}
	slots := s[string(name)]
	if slots == nil {
		if slots = before[string(name)]; slots == nil {
			slots = spread(targets)
		}
		s[string(name)] = slots
	}
	return slots
}

// spread gives each slot the target that wins it. Slots are a power of two, so
// that few clients move when their number changes.
func spread(targets []Target) []Target {
	count := slotsLeast
	for count < slotsEach*len(targets) && count < slotsMost {
		count *= 2
	}
	slots := make([]Target, count)
	for i := range slots {
		var best uint64
		for _, t := range targets {
			if w := mix(t.number()<<16 | uint64(i)); w >= best {
				best, slots[i] = w, t
			}
		}
	}
	return slots
}

// mix is the finalizer of SplitMix64: equal on all nodes, and even.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

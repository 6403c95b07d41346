package service

import "encoding/binary"

// ClientIP affinity uses consistent hashing: a client's address selects a slot, and each slot belongs to
// one target. That needs no state, so all nodes agree, also after a restart. When an endpoint is removed
// only its own clients move, and a new endpoint takes an equal part of the slots. affinity.go adds
// sessions on top.
const (
	slotsPerTarget = 4 // at least, for each target
	minSlots       = 64
	maxSlots       = 1 << 12
)

// slotCache caches assignSlots by target list. Most lists stay the same between plans, and long ones are
// expensive.
type slotCache map[string][]Target

// of returns the slots of a list, which the plan before may have had, too.
func (s slotCache) of(targets []Target, before slotCache) []Target {
	name := make([]byte, 0, 6*len(targets))
	for _, t := range targets {
		name = binary.BigEndian.AppendUint16(append(name, t.IP.AsSlice()...), t.Port)
	}
	slots := s[string(name)]
	if slots == nil {
		if slots = before[string(name)]; slots == nil {
			slots = assignSlots(targets)
		}
		s[string(name)] = slots
	}
	return slots
}

// assignSlots gives each slot a target by rendezvous hashing. The number of slots is a power of two, so
// that few clients move when it changes.
func assignSlots(targets []Target) []Target {
	count := minSlots
	for count < slotsPerTarget*len(targets) && count < maxSlots {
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

// Package sharedspec decodes pods for readers that do not change them.
//
// The replicas of a workload, and all versions of one pod, mostly have the same spec except for the node's name.
// The spec is most of the time and memory that a decoded pod takes, so such pods share one decoded spec.
package sharedspec

import (
	"bytes"
	"hash/maphash"
	"slices"
	"sync/atomic"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
)

const (
	// A Cache holds at most cacheSlots specs, each of at most maxSpecBytes in its encoded form.
	cacheSlots   = 128
	maxSpecBytes = 8 << 10

	// These are the field numbers of Pod.Spec and PodSpec.NodeName.
	podSpec      = 2
	specNodeName = 10
)

var seed = maphash.MakeSeed()

// Cache remembers recently decoded specs. The zero value is ready for use, and is safe for concurrent use.
type Cache struct {
	slots [cacheSlots]atomic.Pointer[entry]
}

// entry is a spec without its node name. It is immutable.
type entry struct {
	before, after []byte // the encoded fields around the node name
	spec          corev1.PodSpec
}

// Unmarshal is pod.Unmarshal for an empty pod. All that the resulting spec points to is shared and read-only.
func (c *Cache) Unmarshal(message []byte, pod *corev1.Pod) error {
	spec, ok := cut(message, podSpec)
	if !ok || len(spec.value) > maxSpecBytes {
		return pod.Unmarshal(message)
	}
	nodeName, ok := cut(spec.value, specNodeName)
	if !ok {
		return pod.Unmarshal(message)
	}
	shared, err := c.entryFor(nodeName.before, nodeName.after)
	if err != nil {
		return err
	}
	if err := pod.Unmarshal(spec.before); err != nil {
		return err
	}
	pod.Spec = shared.spec
	pod.Spec.NodeName = string(nodeName.value)
	return pod.Unmarshal(spec.after)
}

// entryFor decodes a spec unless its slot has it. A new spec replaces the one in its slot.
func (c *Cache) entryFor(before, after []byte) (*entry, error) {
	hash := maphash.Bytes(seed, before) + maphash.Bytes(seed, after)
	slot := &c.slots[hash%cacheSlots]
	if e := slot.Load(); e != nil && bytes.Equal(e.before, before) && bytes.Equal(e.after, after) {
		return e, nil
	}
	encoded := slices.Concat(before, after)
	e := &entry{before: encoded[:len(before)], after: encoded[len(before):]}
	if err := e.spec.Unmarshal(encoded); err != nil {
		return nil, err
	}
	slot.Store(e)
	return e, nil
}

// field is the value of one field of a message, and the encoded fields around it.
type field struct {
	before, value, after []byte
}

// cut finds a length-delimited field. It reports false unless the message is well formed and has the field exactly once.
func cut(message []byte, wanted protowire.Number) (f field, found bool) {
	for rest := message; len(rest) > 0; {
		number, wireType, length := protowire.ConsumeField(rest)
		if length < 0 {
			return field{}, false
		}
		if number == wanted {
			if found || wireType != protowire.BytesType {
				return field{}, false
			}
			_, _, tagLength := protowire.ConsumeTag(rest)
			f.value, _ = protowire.ConsumeBytes(rest[tagLength:]) // ConsumeField has checked it
			f.before = message[:len(message)-len(rest)]
			f.after = rest[length:]
			found = true
		}
		rest = rest[length:]
	}
	return f, found
}

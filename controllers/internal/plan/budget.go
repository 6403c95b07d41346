package plan

import (
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// The memory of a pass is limited by estimated bytes, not by counts. A small object can ask for
// gigabytes of pods, and every new leader plans the same work, so a pass that exhausts one server
// exhausts them all. Work that does not fit is never lost: its keys are planned again.
const (
	mib = 1 << 20
	// copyBytes limits the copies of a template that one key makes; see Copies.
	copyBytes = 4 * mib
	// A pass begins no further key once it has planned writeBytes, or has decoded readBytes.
	writeBytes, readBytes = 8 * mib, 32 * mib
	// maxPlanBytes is where a plan takes no more changes, whatever its planner does.
	maxPlanBytes = 24 * mib

	// opBytes is the cost of an operation beside its data, and decodedFactor that of a decoded byte.
	opBytes, decodedFactor = 256, 4
)

// message is an API type with a protobuf encoding.
type message interface {
	Size() int
	Marshal() ([]byte, error)
}

// cost estimates the memory of a new value, decoded and encoded. clone returns a copy, because
// Marshal changes quantities.
func cost(value message, clone func() message) int {
	size := value.Size()
	if size < resource.LargeObject {
		return decodedFactor * size
	}
	data, err := clone().Marshal()
	if err != nil {
		return resource.MaxWeight // its creation reports the error
	}
	return size + int(resource.ProtobufWeight(data, value))
}

// Copies returns how many objects one key may make from a template in one pass: at least one.
func Copies[T interface {
	message
	DeepCopy() T
}](template T) int {
	return max(copyBytes/(opBytes+cost(template, func() message { return template.DeepCopy() })), 1)
}

// Bytes estimates the memory that a change holds from its admission until it is proposed.
func (c *Change) Bytes() (bytes int) {
	for i := range c.Ops {
		bytes += opBytes + len(c.Ops[i].Data)
	}
	for _, made := range c.Created {
		bytes += objectCost(made.Object)
	}
	return bytes
}

// IsLarge reports whether a change that batches independent writes should take no more.
func (c *Change) IsLarge() bool { return c.Bytes() >= copyBytes }

func objectCost(obj runtime.Object) int {
	value, ok := obj.(message)
	if !ok {
		return 0 // a custom object counts by its operation
	}
	return cost(value, func() message { return obj.DeepCopyObject().(message) })
}

// begin is Plan.Begin for a key in scope, unless the pass has used its budget. A key that is alone
// in its pass always begins.
func (w *World) begin(p *Plan, key fsm.Key) bool {
	if len(w.Scope) > 1 && (p.bytes >= writeBytes || w.ReadBytes >= readBytes) {
		p.Deferred = append(p.Deferred, key)
		return false
	}
	p.Begin(key)
	return true
}

package resource

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/fsm"
)

// LargeObject is the size in bytes from which an object or a body is worth an estimate of its own.
const LargeObject = 8 << 10

// Weight estimates the memory of a stored object once it is decoded, up to about MaxWeight.
func Weight(o *fsm.Object) int64 {
	gvk, raw, err := Open(o.Data)
	if err != nil {
		return 0 // it cannot be decoded
	}
	if k := ByKind(gvk); k != nil {
		return ProtobufWeight(raw, k.New())
	}
	weight := ProtobufWeight(raw, &metav1.PartialObjectMetadata{})
	if content, err := bytesField(raw, customContent); err == nil {
		weight += JSONWeight(content, nil)
	}
	return weight
}

// JSONWeight is the estimate that WeighJSON compares with MaxWeight.
func JSONWeight(data []byte, obj any) int64 {
	s := untyped
	if obj != nil {
		s = footprintOf(obj)
	}
	w := scale{data: data, left: MaxWeight}
	_ = w.value(s) // a decoder stops where this does
	return MaxWeight - w.left
}

// ProtobufWeight is the estimate that WeighProtobuf compares with MaxWeight.
func ProtobufWeight(data []byte, obj any) int64 {
	w := scale{left: MaxWeight}
	_ = w.message(footprintOf(obj), data) // a decoder stops where this does
	return MaxWeight - w.left
}

// ShowsStored reports whether Show returns every object as it is.
func (k *Kind) ShowsStored() bool { return k.Codec == nil && k.view == nil }

// ItemParts is what AppendItem appends, in two parts. The first aliases the object's bytes.
func ItemParts(o *fsm.Object) (stored, revision []byte, err error) {
	_, stored, err = Open(o.Data)
	return stored, revisionMessage(o.Modified), err
}

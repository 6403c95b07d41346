package resource

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource/internal/decodesize"
	"github.com/shepherd-project/shepherd/api/resource/internal/envelope"
	"github.com/shepherd-project/shepherd/fsm"
)

// MaxWeight limits the memory of a decoded object, in bytes.
const MaxWeight = decodesize.Limit

// ErrTooHeavy is returned for a body that would cost too much to decode.
var ErrTooHeavy = decodesize.ErrTooLarge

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
	if content, err := envelope.Field(raw, customContent); err == nil {
		weight += JSONWeight(content, nil)
	}
	return weight
}

// WeighJSON returns ErrTooHeavy if decoding data into obj, a pointer or nil for untyped JSON, would
// cost too much. It returns another error for a value that could not be encoded again. Malformed
// JSON is left to the decoder, which has the better message.
func WeighJSON(data []byte, obj any) error { return decodesize.CheckJSON(data, decodeTarget(obj)) }

// WeighProtobuf is WeighJSON for a protobuf message, but also returns an error for a malformed one.
func WeighProtobuf(data []byte, obj any) error {
	return decodesize.CheckProtobuf(data, decodeTarget(obj))
}

// JSONWeight is the estimate that WeighJSON compares with MaxWeight.
func JSONWeight(data []byte, obj any) int64 { return decodesize.OfJSON(data, decodeTarget(obj)) }

// ProtobufWeight is the estimate that WeighProtobuf compares with MaxWeight.
func ProtobufWeight(data []byte, obj any) int64 {
	return decodesize.OfProtobuf(data, decodeTarget(obj))
}

// CountJSON returns the number of values in a JSON text, nested ones included. For a text that is
// malformed or too deep it returns more than any limit.
func CountJSON(data []byte) int { return decodesize.CountJSON(data) }

// decodeTarget returns nil for a custom object, which is decoded as untyped JSON.
func decodeTarget(obj any) any {
	if _, ok := obj.(*Custom); ok {
		return nil
	}
	return obj
}

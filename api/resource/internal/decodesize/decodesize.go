package decodesize

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
)

// MaxDecoded bounds the memory of a decoded object, in bytes: about ten times
// the largest body, which is more than any object needs that has content.
const MaxDecoded = 32 << 20

// maxDepth limits how deeply values are nested.
const maxDepth = 100

// ErrTooLarge is returned for a body that would cost too much to decode.
var ErrTooLarge = errors.New("too much to decode")

// scale weighs one body. It is used once.
type scale struct {
	data  []byte // of JSON: what is left
	left  int64
	depth int
	count int // of JSON values
}

// CheckJSON returns ErrTooLarge for a JSON value that must not be decoded into
// obj, a pointer; with a nil obj, into a value without a type; and another error
// for one with a value that nobody could read back. What is no JSON at all is left
// to the decoder, which says what is wrong with it.
func CheckJSON(data []byte, obj any) error {
	w := scale{data: data, left: MaxDecoded}
	err := w.value(footprintOf(obj))
	if err == errSyntax && !json.Valid(data) {
		return nil
	}
	return err
}

// CheckProtobuf returns ErrTooLarge for a protobuf message that must not be
// decoded into obj, a pointer, and another error for one that is malformed or has
// a value that could not be written as JSON.
func CheckProtobuf(data []byte, obj any) error {
	w := scale{left: MaxDecoded}
	return w.message(footprintOf(obj), data)
}

// OfJSON is the estimate that CheckJSON compares with MaxDecoded.
func OfJSON(data []byte, obj any) int64 {
	w := scale{data: data, left: MaxDecoded}
	_ = w.value(footprintOf(obj)) // a decoder stops where this does
	return MaxDecoded - w.left
}

// OfProtobuf is the estimate that CheckProtobuf compares with MaxDecoded.
func OfProtobuf(data []byte, obj any) int64 {
	w := scale{left: MaxDecoded}
	_ = w.message(footprintOf(obj), data) // a decoder stops where this does
	return MaxDecoded - w.left
}

// CountJSON returns how many values a JSON text has, those inside of others included.
// One that CheckJSON would refuse has more than any limit.
func CountJSON(data []byte) int {
	w := scale{data: data}
	if w.value(nil) != nil {
		return math.MaxInt32
	}
	return w.count
}

// take adds to the weight.
func (w *scale) take(size int64) error {
	if w.left -= size; w.left < 0 {
		return fmt.Errorf("%w: the object would take more than %d MB of memory, limit is %d MB", ErrTooLarge, MaxDecoded>>20, MaxDecoded>>20)
	}
	return nil
}

func (w *scale) deeper() error {
	if w.depth++; w.depth > maxDepth {
		return fmt.Errorf("%w: nesting is too deep, limit is %d levels", ErrTooLarge, maxDepth)
	}
	return nil
}

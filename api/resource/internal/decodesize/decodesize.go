// Package decodesize estimates how much memory a JSON or protobuf body takes once it is decoded,
// without decoding it.
//
// A small body can decode to a large object: two bytes of protobuf can stand for a struct of a
// kilobyte, and a quantity like 1e999999999 fills the memory as soon as it is compared. So a body
// from a client is scanned against the layout of its Go type first. The same scan rejects values
// that decode but cannot be encoded again.
package decodesize

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
)

// Limit is the most memory that a decoded object may take, in bytes. It is about ten times the largest
// request body, which is more than any object with real content needs.
const Limit = 32 << 20

// maxDepth limits how deeply values are nested.
const maxDepth = 100

// ErrTooLarge is returned for a body that would cost too much to decode.
var ErrTooLarge = errors.New("too much to decode")

// estimator adds up the decoded size of one body. It is used once.
type estimator struct {
	data      []byte // the unread JSON
	remaining int64
	depth     int
	count     int // of JSON values
}

// CheckJSON returns ErrTooLarge if decoding data into obj, a pointer or nil for untyped JSON, would
// cost too much. It returns another error for a value that could not be encoded again. Malformed JSON
// is left to the decoder, which has the better message.
func CheckJSON(data []byte, obj any) error {
	e := estimator{data: data, remaining: Limit}
	err := e.value(layoutOf(obj))
	if err == errSyntax && !json.Valid(data) {
		return nil
	}
	return err
}

// CheckProtobuf is CheckJSON for a protobuf message, but also returns an error for a malformed one.
func CheckProtobuf(data []byte, obj any) error {
	e := estimator{remaining: Limit}
	return e.message(layoutOf(obj), data)
}

// OfJSON returns the estimate that CheckJSON compares with Limit.
func OfJSON(data []byte, obj any) int64 {
	e := estimator{data: data, remaining: Limit}
	_ = e.value(layoutOf(obj)) // a decoder stops where this does
	return Limit - e.remaining
}

// OfProtobuf returns the estimate that CheckProtobuf compares with Limit.
func OfProtobuf(data []byte, obj any) int64 {
	e := estimator{remaining: Limit}
	_ = e.message(layoutOf(obj), data) // a decoder stops where this does
	return Limit - e.remaining
}

// CountJSON returns the number of values in a JSON text, nested ones included. For a text that is
// malformed or too deep it returns more than any limit.
func CountJSON(data []byte) int {
	e := estimator{data: data}
	if e.value(nil) != nil {
		return math.MaxInt32
	}
	return e.count
}

// charge adds to the estimate, and fails once that exceeds Limit.
func (e *estimator) charge(size int64) error {
	if e.remaining -= size; e.remaining < 0 {
		return fmt.Errorf("%w: the object would take more than %d MB of memory, limit is %d MB", ErrTooLarge, Limit>>20, Limit>>20)
	}
	return nil
}

func (e *estimator) descend() error {
	if e.depth++; e.depth > maxDepth {
		return fmt.Errorf("%w: nesting is too deep, limit is %d levels", ErrTooLarge, maxDepth)
	}
	return nil
}

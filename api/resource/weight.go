package resource

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"

	"google.golang.org/protobuf/encoding/protowire"
)

// Bounds of what is decoded for a client. A hostile body is small and becomes large:
// two bytes of protobuf can stand for an object of a kilobyte, and a quantity like
// 1e999999999 fills the memory as soon as it is compared. So bodies are weighed before
// they are decoded.
const (
	// maxDecoded bounds the memory of a decoded object, in bytes: about ten times
	// the largest body, which is more than any object needs that has content.
	maxDecoded = 32 << 20
	// maxDepth bounds how deep values are nested in one another.
	maxDepth = 100
	// maxQuantity and maxExponent bound the text of a quantity ("1.5Gi", "3e6").
	maxQuantity, maxExponent = 128, 99
)

// errTooLarge is returned for a body that would cost too much to decode.
var errTooLarge = errors.New("too much to decode")

// errSyntax ends the weighing of what is no JSON.
var errSyntax = errors.New("malformed JSON")

// scale weighs one body. It is used once.
type scale struct {
	data  []byte // of JSON: what is left
	left  int64
	depth int
	count int // of JSON values
}

// checkJSON returns errTooLarge for a JSON value that must not be decoded into
// obj, a pointer; with a nil obj, into a value without a type; and another error
// for one with a value that nobody could read back. What is no JSON at all is left
// to the decoder, which says what is wrong with it.
func checkJSON(data []byte, obj any) error {
	w := scale{data: data, left: maxDecoded}
	err := w.value(footprintOf(obj))
	if err == errSyntax && !json.Valid(data) {
		return nil
	}
	return err
}

// countJSON returns how many values a JSON text has, those inside of others included.
// One that checkJSON would refuse has more than any limit.
func countJSON(data []byte) int {
	w := scale{data: data}
	if w.value(nil) != nil {
		return math.MaxInt32
	}
	return w.count
}

// checkProtobuf returns errTooLarge for a protobuf message that must not be
// decoded into obj, a pointer, and another error for one that is malformed or has
// a value that could not be written as JSON.
func checkProtobuf(data []byte, obj any) error {
	w := scale{left: maxDecoded}
	return w.message(footprintOf(obj), data)
}

// take adds to the weight.
func (w *scale) take(size int64) error {
	if w.left -= size; w.left < 0 {
		return fmt.Errorf("%w: the object would take more than %d MB of memory, limit is %d MB", errTooLarge, maxDecoded>>20, maxDecoded>>20)
	}
	return nil
}

func (w *scale) deeper() error {
	if w.depth++; w.depth > maxDepth {
		return fmt.Errorf("%w: nesting is too deep, limit is %d levels", errTooLarge, maxDepth)
	}
	return nil
}

// value weighs the next JSON value. A nil footprint is that of an unknown field,
// which takes no memory.
func (w *scale) value(s *footprint) error {
	w.count++
	if s != nil {
		if err := w.take(s.size); err != nil {
			return err
		}
	}
	switch w.next() {
	case '{':
		return w.members(s, '}')
	case '[':
		return w.members(s, ']')
	}
	text, err := w.scalar()
	if err != nil || s == nil {
		return err
	}
	if s.rule != nil && s.rule.json != nil {
		plain, err := unquoted(text)
		if err != nil {
			return err
		}
		if err := s.rule.json(plain); err != nil {
			return err
		}
	}
	return w.take(int64(len(text)))
}

// members weighs an object or a list up to its end.
func (w *scale) members(s *footprint, end byte) error {
	if err := w.deeper(); err != nil {
		return err
	}
	w.data = w.data[1:]
	if w.next() == end {
		w.data = w.data[1:]
		w.depth--
		return nil
	}
	for {
		var item *footprint
		if s != nil {
			item = s.items
		}
		if end == '}' {
			key, err := w.key()
			if err != nil {
				return err
			}
			if s != nil && s.fields != nil {
				item = s.fields[string(key)]
			} else if item != nil {
				if err := w.take(mapEntry + int64(len(key))); err != nil {
					return err
				}
			}
		}
		if err := w.value(item); err != nil {
			return err
		}
		switch w.next() {
		case ',':
			w.data = w.data[1:]
		case end:
			w.data = w.data[1:]
			w.depth--
			return nil
		default:
			return errSyntax
		}
	}
}

// next is the next byte that is no white space, which stays; 0 at the end.
func (w *scale) next() byte {
	for i, c := range w.data {
		if c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			w.data = w.data[i:]
			return c
		}
	}
	w.data = nil
	return 0
}

// key takes the name of a member and the colon behind it.
func (w *scale) key() ([]byte, error) {
	if w.next() != '"' {
		return nil, errSyntax
	}
	quoted, err := w.scalar()
	if err != nil {
		return nil, err
	}
	if w.next() != ':' {
		return nil, errSyntax
	}
	w.data = w.data[1:]
	return unquoted(quoted)
}

// unquoted is a scalar as the decoder will see it: another spelling of a text is
// the same text.
func unquoted(scalar []byte) ([]byte, error) {
	if scalar[0] != '"' {
		return scalar, nil
	}
	if bytes.IndexByte(scalar, '\\') < 0 {
		return scalar[1 : len(scalar)-1], nil
	}
	var text string
	if json.Unmarshal(scalar, &text) != nil {
		return nil, errSyntax
	}
	return []byte(text), nil
}

// scalar takes a string, with its quotes, or a word.
func (w *scale) scalar() ([]byte, error) {
	end := 0
	if w.next() == '"' {
		for end = 1; ; end++ {
			i := bytes.IndexByte(w.data[end:], '"')
			if i < 0 {
				return nil, errSyntax
			}
			end += i
			escapes := 0
			for w.data[end-1-escapes] == '\\' { // the opening quote ends it
				escapes++
			}
			if escapes%2 == 0 {
				end++
				break
			}
		}
	} else if end = bytes.IndexAny(w.data, ",]}: \t\r\n"); end < 0 {
		end = len(w.data)
	}
	if end == 0 {
		return nil, errSyntax
	}
	text := w.data[:end]
	w.data = w.data[end:]
	return text, nil
}

// message weighs a protobuf message.
func (w *scale) message(s *footprint, data []byte) error {
	if err := w.deeper(); err != nil {
		return err
	}
	defer func() { w.depth-- }()
	for len(data) > 0 {
		number, wireType, n := protowire.ConsumeTag(data)
		if n < 0 {
			return fmt.Errorf("malformed protobuf: %w", protowire.ParseError(n))
		}
		data = data[n:]
		n = protowire.ConsumeFieldValue(number, wireType, data)
		if n < 0 {
			return fmt.Errorf("malformed protobuf: %w", protowire.ParseError(n))
		}
		value := data[:n]
		data = data[n:]
		if field := s.numbers[number]; field != nil {
			if err := w.field(field, wireType, value); err != nil {
				return err
			}
		}
	}
	return nil
}

// field weighs one occurrence of a field: for a list or a map that is an item.
func (w *scale) field(s *footprint, wireType protowire.Type, value []byte) error {
	size := s.size
	if s.items != nil {
		size = s.items.size
		if s.numbers != nil {
			size += mapEntry
		} else {
			s = s.items
		}
	}
	if err := w.take(size); err != nil || wireType != protowire.BytesType {
		return err
	}
	value, n := protowire.ConsumeBytes(value)
	if n < 0 {
		return fmt.Errorf("malformed protobuf: %w", protowire.ParseError(n))
	}
	switch {
	case s.rule != nil:
		return s.rule.protobuf(value)
	case s.numbers != nil:
		return w.message(s, value)
	}
	return w.take(int64(len(value)))
}

// ofJSON is the estimate that checkJSON compares with maxDecoded.
func ofJSON(data []byte, obj any) int64 {
	w := scale{data: data, left: maxDecoded}
	_ = w.value(footprintOf(obj)) // a decoder stops where this does
	return maxDecoded - w.left
}

// ofProtobuf is the estimate that checkProtobuf compares with maxDecoded.
func ofProtobuf(data []byte, obj any) int64 {
	w := scale{left: maxDecoded}
	_ = w.message(footprintOf(obj), data) // a decoder stops where this does
	return maxDecoded - w.left
}

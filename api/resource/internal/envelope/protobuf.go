package envelope

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
)

// Field returns the first field of that number, nil if there is none.
func Field(message []byte, wanted protowire.Number) ([]byte, error) {
	for len(message) > 0 {
		number, wireType, n := protowire.ConsumeTag(message)
		if n < 0 {
			return nil, fmt.Errorf("%w: %w", ErrMalformed, protowire.ParseError(n))
		}
		message = message[n:]
		if number == wanted && wireType == protowire.BytesType {
			value, n := protowire.ConsumeBytes(message)
			if n < 0 {
				return nil, fmt.Errorf("%w: %w", ErrMalformed, protowire.ParseError(n))
			}
			return value, nil
		}
		if n = protowire.ConsumeFieldValue(number, wireType, message); n < 0 {
			return nil, fmt.Errorf("%w: %w", ErrMalformed, protowire.ParseError(n))
		}
		message = message[n:]
	}
	return nil, nil
}

// EachField calls do for each length-delimited field of a message.
func EachField(message []byte, do func(protowire.Number, []byte) error) error {
	for len(message) > 0 {
		number, wireType, n := protowire.ConsumeTag(message)
		if n < 0 {
			return fmt.Errorf("%w: %w", ErrMalformed, protowire.ParseError(n))
		}
		message = message[n:]
		if wireType != protowire.BytesType {
			return fmt.Errorf("%w: field %d has wire type %d", ErrMalformed, number, wireType)
		}
		value, n := protowire.ConsumeBytes(message)
		if n < 0 {
			return fmt.Errorf("%w: %w", ErrMalformed, protowire.ParseError(n))
		}
		message = message[n:]
		if err := do(number, value); err != nil {
			return err
		}
	}
	return nil
}

// WithoutField copies a protobuf message without the field at a path.
func WithoutField(message []byte, path []protowire.Number) (kept []byte, err error) {
	for len(message) > 0 {
		number, wireType, n := protowire.ConsumeField(message)
		if n < 0 {
			return nil, fmt.Errorf("%w: %w", ErrMalformed, protowire.ParseError(n))
		}
		switch {
		case number != path[0] || wireType != protowire.BytesType:
			kept = append(kept, message[:n]...)
		case len(path) > 1:
			inner, err := Field(message[:n], number)
			if err == nil {
				inner, err = WithoutField(inner, path[1:])
			}
			if err != nil {
				return nil, err
			}
			kept = protowire.AppendBytes(protowire.AppendTag(kept, number, wireType), inner)
		}
		message = message[n:]
	}
	return kept, nil
}

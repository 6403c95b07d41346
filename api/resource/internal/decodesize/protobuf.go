package decodesize

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
)

// message scans a protobuf message.
func (e *estimator) message(s *layout, data []byte) error {
	if err := e.descend(); err != nil {
		return err
	}
	defer func() { e.depth-- }()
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
			if err := e.field(field, wireType, value); err != nil {
				return err
			}
		}
	}
	return nil
}

// field scans one occurrence of a field, which for a list or a map is one item.
func (e *estimator) field(s *layout, wireType protowire.Type, value []byte) error {
	size := s.size
	if s.items != nil {
		size = s.items.size
		if s.numbers != nil {
			size += mapEntry
		} else {
			s = s.items
		}
	}
	if err := e.charge(size); err != nil || wireType != protowire.BytesType {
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
		return e.message(s, value)
	}
	return e.charge(int64(len(value)))
}

// eachVarint calls do for each varint field of a message, and skips the other fields.
func eachVarint(message []byte, do func(protowire.Number, uint64) error) error {
	for len(message) > 0 {
		number, wireType, n := protowire.ConsumeTag(message)
		if n < 0 {
			return fmt.Errorf("malformed protobuf: %w", protowire.ParseError(n))
		}
		message = message[n:]
		if wireType == protowire.VarintType {
			value, n := protowire.ConsumeVarint(message)
			if n < 0 {
				return fmt.Errorf("malformed protobuf: %w", protowire.ParseError(n))
			}
			if err := do(number, value); err != nil {
				return err
			}
		}
		if n = protowire.ConsumeFieldValue(number, wireType, message); n < 0 {
			return fmt.Errorf("malformed protobuf: %w", protowire.ParseError(n))
		}
		message = message[n:]
	}
	return nil
}

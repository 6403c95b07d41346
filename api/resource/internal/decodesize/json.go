package decodesize

import (
	"bytes"
	"encoding/json"
	"errors"
)

// errSyntax stops the scan of malformed JSON.
var errSyntax = errors.New("malformed JSON")

// value scans the next JSON value. A nil layout is that of an unknown field, which takes no memory.
func (e *estimator) value(s *layout) error {
	e.count++
	if s != nil {
		if err := e.charge(s.size); err != nil {
			return err
		}
	}
	switch e.peek() {
	case '{':
		return e.members(s, '}')
	case '[':
		return e.members(s, ']')
	}
	text, err := e.scalar()
	if err != nil || s == nil {
		return err
	}
	if s.rule != nil && s.rule.json != nil {
		plain, err := unquote(text)
		if err != nil {
			return err
		}
		if err := s.rule.json(plain); err != nil {
			return err
		}
	}
	return e.charge(int64(len(text)))
}

// members scans an object or an array up to its end.
func (e *estimator) members(s *layout, end byte) error {
	if err := e.descend(); err != nil {
		return err
	}
	e.data = e.data[1:]
	if e.peek() == end {
		e.data = e.data[1:]
		e.depth--
		return nil
	}
	for {
		var item *layout
		if s != nil {
			item = s.items
		}
		if end == '}' {
			key, err := e.key()
			if err != nil {
				return err
			}
			if s != nil && s.fields != nil {
				item = s.fields[string(key)]
			} else if item != nil {
				if err := e.charge(mapEntry + int64(len(key))); err != nil {
					return err
				}
			}
		}
		if err := e.value(item); err != nil {
			return err
		}
		switch e.peek() {
		case ',':
			e.data = e.data[1:]
		case end:
			e.data = e.data[1:]
			e.depth--
			return nil
		default:
			return errSyntax
		}
	}
}

// peek skips white space and returns the next byte without consuming it, or 0 at the end.
func (e *estimator) peek() byte {
	for i, c := range e.data {
		if c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			e.data = e.data[i:]
			return c
		}
	}
	e.data = nil
	return 0
}

// key consumes the name of a member and its colon.
func (e *estimator) key() ([]byte, error) {
	if e.peek() != '"' {
		return nil, errSyntax
	}
	quoted, err := e.scalar()
	if err != nil {
		return nil, err
	}
	if e.peek() != ':' {
		return nil, errSyntax
	}
	e.data = e.data[1:]
	return unquote(quoted)
}

// unquote returns a scalar as the decoder will see it, so that escapes cannot hide a value from the checks.
func unquote(scalar []byte) ([]byte, error) {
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

// scalar consumes a string, with its quotes, or a number or literal.
func (e *estimator) scalar() ([]byte, error) {
	end := 0
	if e.peek() == '"' {
		for end = 1; ; end++ {
			i := bytes.IndexByte(e.data[end:], '"')
			if i < 0 {
				return nil, errSyntax
			}
			end += i
			escapes := 0
			for e.data[end-1-escapes] == '\\' { // the opening quote ends it
				escapes++
			}
			if escapes%2 == 0 {
				end++
				break
			}
		}
	} else if end = bytes.IndexAny(e.data, ",]}: \t\r\n"); end < 0 {
		end = len(e.data)
	}
	if end == 0 {
		return nil, errSyntax
	}
	text := e.data[:end]
	e.data = e.data[end:]
	return text, nil
}

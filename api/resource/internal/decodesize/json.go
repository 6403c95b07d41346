package decodesize

import (
	"bytes"
	"encoding/json"
	"errors"
)

// errSyntax ends the weighing of what is no JSON.
var errSyntax = errors.New("malformed JSON")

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

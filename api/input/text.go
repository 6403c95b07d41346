// Package input reads what people type and save: text files in the encodings of common
// editors, lists, addresses, numbers, sizes and durations. Flags, environment variables,
// configuration files and request bodies share it. Each form is read as meant or refused
// with its cause. Errors do not repeat the value: the caller names it and its source.
package input

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// maxFile limits a text file, in bytes, so that a wrong path cannot exhaust memory.
const maxFile = 16 << 20

// ReadFile returns a text file as Text does.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, maxFile+1))
	if err != nil {
		return nil, err
	}
	if len(data) > maxFile {
		return nil, fmt.Errorf("%s: larger than %d MiB; check the path", path, maxFile>>20)
	}
	if data, err = Text(data); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return data, nil
}

// Text is UTF8 with LF line ends and without a DOS end-of-file mark.
func Text(data []byte) ([]byte, error) {
	data, err := UTF8(data)
	data = bytes.ReplaceAll(bytes.TrimSuffix(data, []byte{0x1a}), []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(data, []byte("\r"), []byte("\n")), err
}

// UTF8 converts UTF-16 to UTF-8 and removes a byte order mark. Without a mark, UTF-16 is
// recognized by two leading Latin characters. Other data is neither checked nor copied.
func UTF8(data []byte) (_ []byte, err error) {
	begins := func(mark string) bool { return bytes.HasPrefix(data, []byte(mark)) }
	zerosAt := func(i int) bool {
		return len(data) >= 4 && data[i] == 0 && data[i+2] == 0 && data[1-i] != 0 && data[3-i] != 0
	}
	switch {
	case begins("\xff\xfe\x00\x00"), begins("\x00\x00\xfe\xff"):
		return nil, errors.New("the text is UTF-32; save it as UTF-8")
	case begins("\xff\xfe"), zerosAt(1):
		data, err = fromUTF16(data, binary.LittleEndian)
	case begins("\xfe\xff"), zerosAt(0):
		data, err = fromUTF16(data, binary.BigEndian)
	}
	for begins("\ufeff") {
		data = data[len("\ufeff"):]
	}
	return data, err
}

var errUTF16 = errors.New("the text begins as UTF-16 but is truncated or corrupt; save it as UTF-8")

// fromUTF16 refuses damage, which library decoders replace with U+FFFD.
func fromUTF16(data []byte, order binary.ByteOrder) ([]byte, error) {
	if len(data)%2 != 0 {
		return nil, errUTF16
	}
	out := make([]byte, 0, len(data)/2)
	for ; len(data) > 0; data = data[2:] {
		r := rune(order.Uint16(data))
		if utf16.IsSurrogate(r) {
			if data = data[2:]; len(data) == 0 {
				return nil, errUTF16
			}
			if r = utf16.DecodeRune(r, rune(order.Uint16(data))); r == utf8.RuneError {
				return nil, errUTF16
			}
		}
		out = utf8.AppendRune(out, r)
	}
	return out, nil
}

// Trim removes surrounding white space, including the invisible characters that come along
// when text is copied from a web page.
func Trim(text string) string {
	return strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || r == '\ufeff' || r == '\u200b' })
}

// List splits text at commas and line ends, trims the items and drops empty ones. An item
// in double quotes may contain commas, as in CSV.
func List(text string) ([]string, error) {
	if strings.Count(text, `"`)%2 != 0 {
		return nil, errors.New("a double quote is not closed")
	}
	var items []string
	start, quoted := 0, false
	for i, r := range text + "," {
		if r == '"' {
			quoted = !quoted
		}
		if quoted || r != ',' && r != '\n' {
			continue
		}
		item := Trim(text[start:i])
		if len(item) >= 2 && item[0] == '"' && item[len(item)-1] == '"' {
			item = strings.ReplaceAll(item[1:len(item)-1], `""`, `"`)
		}
		if item != "" {
			items = append(items, item)
		}
		start = i + 1
	}
	return items, nil
}

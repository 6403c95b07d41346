package resource

import (
	"fmt"
	"strings"
)

// maxCELOperations limits one expression. The type checker of cel-go makes a type variable for each
// generic operation, and copies all of them at each step. So its time grows with the square of an
// expression's size, and only this limit keeps it linear in the size of an object.
const maxCELOperations = 500

// CheckCELSize returns an error if an expression has too many operations. It does not parse it.
func CheckCELSize(expression string) error {
	if n := celOperations(expression); n > maxCELOperations {
		return fmt.Errorf("the expression has %d operations (==, !=, in, +, ?, [, { and calls), limit is %d; split it, or test for membership in one list with `in`", n, maxCELOperations)
	}
	return nil
}

func isCELWordByte(c byte) bool {
	return c == '_' || '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

// celOperations counts what may be generic, outside of strings and comments.
func celOperations(s string) (n int) {
	word := "" // the previous token, if it is one
	for s != "" {
		size, previous := 1, word
		word = ""
		switch c := s[0]; {
		case isCELWordByte(c):
			for size < len(s) && isCELWordByte(s[size]) {
				size++
			}
			if word = s[:size]; word == "in" {
				n, word = n+1, ""
			}
		case c == '"' || c == '\'':
			size = celStringLength(s, len(previous) <= 2 && strings.ContainsAny(previous, "rR"))
		case strings.HasPrefix(s, "//"):
			comment, _, _ := strings.Cut(s, "\n")
			size, word = len(comment), previous
		case strings.HasPrefix(s, "==") || strings.HasPrefix(s, "!="):
			n, size = n+1, 2
		case strings.IndexByte("+?[{", c) >= 0, c == '(' && previous != "" && previous != "has":
			n++
		case c <= ' ':
			word = previous
		}
		s = s[size:]
	}
	return n
}

// celStringLength returns the length of the string literal with which s begins.
func celStringLength(s string, raw bool) int {
	quote := s[:1]
	if strings.HasPrefix(s, strings.Repeat(quote, 3)) {
		quote = s[:3]
	}
	for i := len(quote); i < len(s); i++ {
		if s[i] == '\\' && !raw {
			i++
		} else if strings.HasPrefix(s[i:], quote) {
			return i + len(quote)
		}
	}
	return len(s)
}

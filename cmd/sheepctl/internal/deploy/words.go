package deploy

import (
	"fmt"
	"strings"
	"unicode"
)

// about gives the warning unless there are no names. They are its first argument.
func about(names []string, warn func(string, ...any), text string, args ...any) {
	if len(names) > 0 {
		warn(text, append([]any{some(names)}, args...)...)
	}
}

// some lists the first few names.
func some(names []string) string {
	const most = 8
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

// collect returns the names of the items that count.
func collect[T any](items []T, name func(T) (name string, counts bool)) (names []string) {
	for _, item := range items {
		if text, counts := name(item); counts {
			names = append(names, text)
		}
	}
	return names
}

// printable keeps text from other machines from controlling the terminal.
func printable(text string) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' {
			return -1
		}
		return r
	}, text))
}

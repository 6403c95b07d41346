package input

import (
	"strings"
	"unicode"
)

// OneLine keeps text from other machines and from tenants from forging rows or controlling a terminal. It replaces
// each run of control characters by a space, and drops those at both ends. Invalid UTF-8 becomes "?".
func OneLine(text string) string {
	return strings.Join(strings.FieldsFunc(strings.ToValidUTF8(text, "?"), controlsDisplay), " ")
}

// ErrorLine is OneLine for an error. It separates joined errors by "; ".
func ErrorLine(err error) string {
	return OneLine(strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n", "; "))
}

// controlsDisplay is true of C0, DEL and C1, of Unicode's line breaks, and of what changes the direction of text.
func controlsDisplay(r rune) bool {
	return unicode.IsControl(r) || unicode.In(r, unicode.Zl, unicode.Zp, unicode.Bidi_Control)
}

// Package words has the phrases that the messages of several packages share.
package words

import (
	"fmt"
	"strings"
)

// Some lists the first of some names, and counts the rest: "a, b and 3 more".
func Some(names []string, most int) string {
	if more := len(names) - most; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), more)
	}
	return strings.Join(names, ", ")
}

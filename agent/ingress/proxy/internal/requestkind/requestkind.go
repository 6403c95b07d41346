// Package requestkind groups requests by their method and path, and finds the groups that keep failing. It has no clock
// and does no I/O.
package requestkind

import (
	"net/http"
	"regexp"
	"strings"
)

// A Kind groups the requests that probably reach the same function of an application, as in "POST /orders/*".
// It is short, has only plain characters, and leaves out IDs and tokens, so a finding may show it.
type Kind string

const maxKindSegments = 3

var (
	// plainSegment is a word, a file's name or a version. A later segment with a hyphen is probably a title.
	plainSegment = regexp.MustCompile(`^([A-Za-z_]{1,16}(\.[a-z]{1,4})?|v[0-9]{1,2})$`)
	firstSegment = regexp.MustCompile(`^[a-z-]{1,20}$`)
)

// Of takes a decoded path.
func Of(method, path string) Kind {
	switch method {
	case http.MethodHead:
		method = http.MethodGet
	case http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodOptions:
	default:
		method = "*"
	}
	var segments []string
	for segment := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		isPlain := plainSegment.MatchString(segment) || (len(segments) == 0 && firstSegment.MatchString(segment))
		if !isPlain {
			segment = "*"
		}
		segments = append(segments, segment)
		if len(segments) == maxKindSegments {
			break
		}
	}
	return Kind(method + " /" + strings.Join(segments, "/"))
}

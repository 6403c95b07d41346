package validate

import (
	"encoding/json"
	"fmt"
	"regexp"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Ratchet implements validation ratcheting: it separates the new errors of an update from those that
// the stored object also has. The stored object was valid in an earlier release, and a stricter rule
// must not keep users from scaling it, labelling it or removing its finalizers. Each stored error
// cancels one equal error of the update: same field and same value, at any position in a list.
func Ratchet(errs, stored field.ErrorList) (rest, ratcheted field.ErrorList) {
	existing := make(map[errorKey]int, len(stored))
	for _, e := range stored {
		existing[keyOf(e)]++
	}
	for _, e := range errs {
		if c := keyOf(e); existing[c] > 0 {
			existing[c]--
			ratcheted = append(ratcheted, e)
		} else {
			rest = append(rest, e)
		}
	}
	return rest, ratcheted
}

// errorKey identifies an error, without the list indexes in its path.
type errorKey struct {
	kind                field.ErrorType
	path, detail, value string
}

var listIndex = regexp.MustCompile(`\[\d+\]`)

func keyOf(e *field.Error) errorKey {
	value, err := json.Marshal(e.BadValue)
	if err != nil { // not a value from an API object
		value = fmt.Append(nil, e.BadValue)
	}
	return errorKey{e.Type, listIndex.ReplaceAllString(e.Field, "[]"), e.Detail, string(value)}
}

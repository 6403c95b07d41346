package validate

import (
	"encoding/json"
	"fmt"
	"regexp"

	"k8s.io/apimachinery/pkg/util/validation/field"
)

// Tolerate separates the errors of a new version of an object from those that its
// stored version has as well. The object was valid by the rules of an earlier version
// of this program. A stricter rule must not keep users from scaling it, labelling it or
// removing its finalizers. Each error of the stored version excuses one equal error of
// the new version: same field and same value, at any position in a list.
func Tolerate(errs, stored field.ErrorList) (rest, tolerated field.ErrorList) {
	excuses := make(map[complaint]int, len(stored))
	for _, e := range stored {
		excuses[complaintOf(e)]++
	}
	for _, e := range errs {
		if c := complaintOf(e); excuses[c] > 0 {
			excuses[c]--
			tolerated = append(tolerated, e)
		} else {
			rest = append(rest, e)
		}
	}
	return rest, tolerated
}

// complaint is what an error says, whatever the indexes in its path.
type complaint struct {
	kind                field.ErrorType
	path, detail, value string
}

var indexes = regexp.MustCompile(`\[\d+\]`)

func complaintOf(e *field.Error) complaint {
	value, err := json.Marshal(e.BadValue)
	if err != nil { // no part of an object
		value = fmt.Append(nil, e.BadValue)
	}
	return complaint{e.Type, indexes.ReplaceAllString(e.Field, "[]"), e.Detail, string(value)}
}

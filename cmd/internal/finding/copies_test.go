package finding

import (
	"strings"
	"testing"
)

func TestTableOfCopiesKeepsItsRows(t *testing.T) {
	for _, width := range []int{0, 80} {
		r := Report{Width: width}
		r.Check("claim", "shop/data").Add(Failed, "its pods wait", "choose:\n  ID     NODE\n  48213  b\nTo take one, run `sheepctl x`")
		var text strings.Builder
		if err := r.Print(&text, false); err != nil || !strings.Contains(text.String(), "  ID     NODE\n") || !strings.Contains(text.String(), "  48213  b\n") {
			t.Errorf("width %d: %v\n%s", width, err, &text)
		}
	}
}

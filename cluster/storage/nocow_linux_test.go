package storage

import (
	"os"
	"testing"
)

// A pipe has no attributes.
func TestRefusedAttributeIsReportedAndFailsNothing(t *testing.T) {
	t.Parallel()
	r, w, err := os.Pipe()
	must(t, err)
	if refused, err := setNoCopyOnWrite(w); refused == nil || err != nil {
		t.Errorf("the refusal is %v, and the error %v", refused, err)
	}
	must(t, r.Close(), w.Close())
}

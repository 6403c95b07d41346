package apiclient

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestOnlyAnUnknownPathMeansAnEarlierRelease(t *testing.T) {
	for name, c := range map[string]struct {
		status  int
		refusal string
		want    bool
	}{
		"no handler":             {http.StatusNotFound, "", true},
		"no such object":         {http.StatusNotFound, "no such backup", false},
		"an error of the target": {http.StatusServiceUnavailable, "list the bucket: 404 Not Found", false},
		"an error of a proxy":    {http.StatusBadGateway, "", false},
	} {
		w := httptest.NewRecorder()
		w.Code = c.status
		w.Body.WriteString("404 page not found")
		if c.refusal != "" {
			w.Body = bytes.NewBuffer(wire.Refusal(c.status, c.refusal).Body)
		}
		err := fmt.Errorf("list: %w", answerError(http.MethodGet, "/path", w.Result()))
		if got := IsUnknownPath(err); got != c.want {
			t.Errorf("%s: IsUnknownPath(%v) = %v, want %v", name, err, got, c.want)
		}
	}
}

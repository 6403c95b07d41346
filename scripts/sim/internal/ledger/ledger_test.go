package ledger

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/workload"
)

// A checker can be wrong too, so each anomaly is planted. The responses are to two appends and a read.
func TestPlantedAnomalies(t *testing.T) {
	rejected := &workload.StatusError{Code: http.StatusUnprocessableEntity}
	tooOld := &workload.StatusError{Code: http.StatusGatewayTimeout, Text: "too old to tell"}
	for name, c := range map[string]struct {
		responses []any
		want      string
	}{
		"all is well":                 {[]any{"0 1", "0 1 2", "0 1 2"}, ""},
		"an unknown outcome happened": {[]any{errors.New("reset"), "0 2", "0 2 1"}, ""},
		"a rejection holds":           {[]any{rejected, "0 2", "0 2"}, ""},
		"a stale read":                {[]any{"0 1", "0 1 2", "0 1"}, "lost write"},
		"an append is overwritten":    {[]any{"0 1", "0 2", "0 2"}, "lost write"},
		"an append is repeated":       {[]any{"0 1", "0 1 2", "0 1 2 1"}, "exactly once"},
		"an append is not there":      {[]any{"0", "0 2", "0 2"}, "exactly once"},
		"a rejected append happens":   {[]any{rejected, "0 2", "0 2 1"}, "exactly once"},
		"an outcome is not looked up": {[]any{tooOld, "0 2", "0 2"}, "resend"},
	} {
		l := New(Config{Trace: trace.New(io.Discard), Send: func(_, _, _ string) ([]byte, error) {
			response := c.responses[0]
			c.responses = c.responses[1:]
			if err, ok := response.(error); ok {
				return nil, err
			}
			return fmt.Appendf(nil, `{"spec":{"template":{"spec":{"containers":[{"args":["%s"]}]}}}}`, strings.ReplaceAll(response.(string), " ", `","`)), nil
		}})
		l.append()
		l.append()
		if err := l.Read(); err != nil {
			t.Fatal(err)
		}
		problems := l.Trace.Result().Problems
		if got, _, _ := strings.Cut(strings.Join(problems, ""), ":"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, problems, c.want)
		}
	}
}

package ingress

import (
	"strings"
	"testing"
)

func TestExpressionsThatAreSlowToParseAreRefused(t *testing.T) {
	for expression, want := range map[string]string{
		`[B-\x{1e942}]`:  "beyond U+07FF",
		"[B-\U0001e942]": "beyond U+07FF",
		strings.Repeat("a", maxExpressionBytes+1): "longer than",
		`/[a-zа-я]+`: "",
	} {
		_, _, err := wrapExpression("(?i:", expression, ")")
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%.30q: error = %v, want %q", expression, err, want)
		}
	}
}

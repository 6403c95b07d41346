package resource

import "testing"

func FuzzCELOperations(f *testing.F) {
	for expression, want := range map[string]int{
		`has(self.a) && (self.b > 1)`:           0,
		`self.all (x, x in [1, 2] ? a + b : c)`: 5,
		`a == "==\"==" || b != '''=='=='''`:     2,
		`r'\' == a // ==`:                       1,
		`"unterminated == \`:                    0,
	} {
		if got := celOperations(expression); got != want {
			f.Errorf("%s has %d operations, want %d", expression, got, want)
		}
		f.Add(expression)
	}
	f.Fuzz(func(t *testing.T, expression string) {
		if n := celOperations(expression); n > len(expression) {
			t.Errorf("%d operations in %q", n, expression)
		}
	})
}

package validate

import (
	"testing"

	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

func TestIntOrPercent(t *testing.T) {
	path := field.NewPath("x")
	for text, want := range map[string]int{"0": 0, "3": 3, "25%": 25, "100%": 100} {
		value := intstr.Parse(text)
		if n, errs := IntOrPercent(&value, path); n != want || len(errs) > 0 {
			t.Errorf("%s: %d, %v", text, n, errs)
		}
	}
	for _, text := range []string{"-1", "x", "5.5%", "%"} {
		value := intstr.Parse(text)
		if _, errs := IntOrPercent(&value, path); len(errs) == 0 {
			t.Errorf("%s was accepted", text)
		}
	}
}

package screen

import (
	"errors"
	"strings"
	"testing"
)

func TestNoValueForgesARow(t *testing.T) {
	const hostile = "a\x1b[2J\nforged\tok\u202e"
	var out strings.Builder
	c := NewColumns(&out, 2)
	c.Row("NAME", hostile, "%s")
	c.Printf("%.3s\t%v\t%03d\n", "longer", errors.New(hostile), 7)
	if err := c.Flush(); err != nil {
		t.Fatal(err)
	}
	Table(&out, 0, []string{"A", "B"}, [][]string{{hostile, "b"}})
	const want = "NAME  a [2J forged ok  %s\nlon   a [2J forged ok  007\nA                B\na [2J forged ok  b\n"
	if out.String() != want {
		t.Errorf("got\n%q\nwant\n%q", &out, want)
	}
}

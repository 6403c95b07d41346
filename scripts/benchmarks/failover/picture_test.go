package main

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"
)

func TestPicture(t *testing.T) {
	text := draw("gaps", []series{{"ours", []int64{40, 60, 50}}, {"theirs", []int64{1300, 99_000}}, {"nobody", nil}})
	in := xml.NewDecoder(strings.NewReader(text))
	dots := 0
	for {
		token, err := in.Token()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if e, ok := token.(xml.StartElement); ok && e.Name.Local == "circle" {
			dots++
		}
	}
	if dots != 5 {
		t.Errorf("%d dots for 5 samples", dots)
	}
	for _, want := range []string{">50 ms<", ">1300 ms<", ">ours<"} {
		if !strings.Contains(text, want) {
			t.Errorf("the picture lacks %s", want)
		}
	}
	if across(40) >= across(60) || across(99_000) != across(10_000) {
		t.Error("times are not in order, or leave the picture")
	}
}

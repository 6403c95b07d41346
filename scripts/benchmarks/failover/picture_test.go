package main

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"
)

func TestPicture(t *testing.T) {
	text := draw("gaps", []int64{40, 1300, 60, 99_000, 50})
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
	for _, want := range []string{">60 ms<", ">Shepherd<"} {
		if !strings.Contains(text, want) {
			t.Errorf("the picture lacks %s", want)
		}
	}
	if across(40) >= across(60) || across(99_000) != across(10_000) {
		t.Error("times are not in order, or leave the picture")
	}
}

package main

import (
	"fmt"
	"regexp"
	"strings"
)

// failure is a test, or a package beyond its tests, that failed.
type failure struct {
	name, output string
	again        string // the lines that tell how to run it again
}

func (f failure) String() string {
	return "--- FAIL " + f.name + "\n" + f.output + f.again
}

// summaryLines is how many of a failed test's messages the last lines of a run repeat.
const summaryLines = 5

// testMessage is the first line of what a test has logged, or of a panic.
var testMessage = regexp.MustCompile(`(?m)^(?:\s+\w+_test\.go:\d+|panic): .*`)

// summary has the test's first messages, because logs of servers can push them out of a log's tail.
func (f failure) summary() string {
	var text strings.Builder
	fmt.Fprintln(&text, "FAIL", f.name)
	for _, line := range testMessage.FindAllString(f.output, summaryLines) {
		fmt.Fprintf(&text, "    %.400s\n", strings.TrimSpace(line))
	}
	return text.String()
}

// maxLine keeps one printed value from pushing the rest of a failure out of a log's tail.
const maxLine = 2000

// clipLines cuts the middle out of each line that is longer than maxLine bytes.
func clipLines(text string) string {
	var clipped strings.Builder
	for line := range strings.Lines(text) {
		if n := len(line) - maxLine; n > 0 {
			line = fmt.Sprintf("%s[%d bytes omitted]%s", line[:maxLine/2], n, line[n+maxLine/2:])
		}
		clipped.WriteString(line)
	}
	return clipped.String()
}

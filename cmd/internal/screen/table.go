package screen

import (
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/shepherd-project/shepherd/api/base/input"
)

const gap = "  "

// Table writes rows below a heading, in columns. If those are wider than width, each row becomes a paragraph: its first
// cell, and then a line for each other cell, with the name of its column. A width of 0 fits any table.
func Table(w io.Writer, width int, heading []string, rows [][]string) {
	all := [][]string{heading}
	for _, row := range rows {
		cells := make([]string, len(row))
		for column, cell := range row {
			cells[column] = input.OneLine(cell)
		}
		all = append(all, cells)
	}
	widths := make([]int, len(heading))
	total := len(gap) * (len(heading) - 1)
	for column := range widths {
		for _, row := range all {
			widths[column] = max(widths[column], utf8.RuneCountInString(row[column]))
		}
		total += widths[column]
	}
	if width > 0 && total > width {
		printStacked(w, width, heading, rows)
		return
	}
	for _, row := range all {
		var line strings.Builder
		for column, cell := range row {
			fmt.Fprintf(&line, "%-*s%s", widths[column], cell, gap)
		}
		fmt.Fprintln(w, strings.TrimRight(line.String(), " "))
	}
}

func printStacked(w io.Writer, width int, heading []string, rows [][]string) {
	longest := 0
	for _, name := range heading[1:] {
		longest = max(longest, len(name))
	}
	for _, row := range rows {
		Wrap(w, width, row[0])
		for column, name := range heading[1:] {
			Wrap(w, width, fmt.Sprintf("  %-*s%s%s", longest, name, gap, row[column+1]))
		}
	}
}

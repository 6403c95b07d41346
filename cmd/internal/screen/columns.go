package screen

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/shepherd-project/shepherd/api/base/input"
)

// Printf is fmt.Fprintf for values from the cluster. Only the format can end a cell or a line, and no value can
// control a terminal.
func Printf(w io.Writer, format string, values ...any) (int, error) {
	cleaned := make([]any, len(values))
	for i, value := range values {
		cleaned[i] = oneLine{value}
	}
	return fmt.Fprintf(w, format, cleaned...)
}

type oneLine struct{ value any }

// Format implements fmt.Formatter.
func (o oneLine) Format(f fmt.State, verb rune) {
	fmt.Fprint(f, input.OneLine(fmt.Sprintf(fmt.FormatString(f, verb), o.value)))
}

// Columns aligns the cells of rows. It is no io.Writer, so that no cell reaches the output without being cleaned.
type Columns struct {
	w *tabwriter.Writer
	// err is that of the first write that has failed.
	err error
}

// NewColumns leaves gap spaces between columns.
func NewColumns(w io.Writer, gap int) *Columns {
	return &Columns{w: tabwriter.NewWriter(w, 0, 0, gap, ' ', 0)}
}

// Printf takes a format in which a tab ends a cell.
func (c *Columns) Printf(format string, values ...any) {
	if c.err == nil {
		_, c.err = Printf(c.w, format, values...)
	}
}

// Row adds a whole line.
func (c *Columns) Row(cells ...string) {
	values := make([]any, len(cells))
	for i, cell := range cells {
		values[i] = cell
	}
	c.Printf(strings.TrimSuffix(strings.Repeat("%s\t", len(cells)), "\t")+"\n", values...)
}

// Flush writes what is left. Later rows have columns of their own.
func (c *Columns) Flush() error {
	if c.err != nil {
		return c.err
	}
	return c.w.Flush()
}

package lastoutput

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/postmortem"
)

// lineTime has a fixed width, so that the lines also sort as text.
const lineTime = "2006-01-02T15:04:05.000Z"

// nodeLines is the stream of one node.
type nodeLines struct {
	node    string
	decoder *json.Decoder
	next    postmortem.Line
}

// lineMerge prints the lines of several nodes in the order of their times.
type lineMerge struct {
	*Reader
	out     *bufio.Writer
	streams []*nodeLines
	missing []string // the nodes whose lines are incomplete
	printed int
}

// PrintLines prints what the pods have printed in the last period, and names each gap in Notes. It fails if a
// node has not sent all its lines.
func (r *Reader) PrintLines(ctx context.Context, w io.Writer, period time.Duration, asJSON bool) error {
	seconds := strconv.Itoa(int(min(math.Ceil(period.Seconds()), math.MaxInt32)))
	var list postmortem.List
	if err := r.get(ctx, &list, "workload", r.Workload, postmortem.ParamSince, seconds); err != nil {
		return err
	}
	m := &lineMerge{Reader: r, out: bufio.NewWriterSize(w, 64<<10)}
	if period > postmortem.MaxAge {
		m.warn("the lines of pods that were deleted over 7 days ago are missing, because nodes keep them no longer")
	}
	for _, u := range list.Unavailable {
		m.miss(u.Node, errors.New(u.Message))
	}
	for _, node := range list.Nodes {
		body, err := r.request("workload", r.Workload, postmortem.ParamSince, seconds, "node", node).Stream(ctx)
		if err != nil {
			m.miss(node, err)
			continue
		}
		defer body.Close()
		m.streams = append(m.streams, &nodeLines{node: node, decoder: json.NewDecoder(body)})
	}
	if err := m.print(asJSON); err != nil {
		return err
	}
	if len(m.missing) > 0 {
		return fmt.Errorf("the lines are incomplete. Repeat the command once these nodes respond: %s", strings.Join(m.missing, ", "))
	}
	if m.printed == 0 {
		fmt.Fprintf(r.Notes, "No lines %s in the last %v.\n", r.subject(), period)
	}
	return nil
}

func (m *lineMerge) print(asJSON bool) error {
	encoder := json.NewEncoder(m.out)
	encoder.SetEscapeHTML(false)
	m.streams = slices.DeleteFunc(m.streams, func(s *nodeLines) bool { return !m.read(s) })
	for len(m.streams) > 0 {
		first := slices.MinFunc(m.streams, func(a, b *nodeLines) int { return a.next.Time.Compare(b.next.Time) })
		var err error
		if l := first.next; asJSON {
			err = encoder.Encode(l)
		} else {
			text := escape(l.Pod + "/" + l.Container + " " + strings.TrimSuffix(l.Text, "\r"))
			_, err = fmt.Fprintln(m.out, l.Time.UTC().Format(lineTime), text)
		}
		if err != nil {
			return err
		}
		m.printed++
		if !m.read(first) {
			m.streams = slices.DeleteFunc(m.streams, func(s *nodeLines) bool { return s == first })
		}
	}
	return m.out.Flush()
}

// read gets a node's next line, and reports whether there is one.
func (m *lineMerge) read(s *nodeLines) bool {
	for {
		s.next = postmortem.Line{}
		err := s.decoder.Decode(&s.next)
		switch {
		case err == io.EOF:
			return false
		case err != nil:
			m.miss(s.node, fmt.Errorf("its stream broke: %w", err))
			return false
		case s.next.Gap == "":
			return true
		}
		m.warn(fmt.Sprintf("a gap on node %s: %s", s.node, s.next.Gap))
	}
}

func (m *lineMerge) miss(node string, cause error) {
	m.warn(fmt.Sprintf("lines of node %s are missing: %v", node, cause))
	m.missing = append(m.missing, line(node))
}

func (m *lineMerge) warn(text string) {
	_ = m.out.Flush() // so that a terminal shows it in its place; the next write returns the error again
	fmt.Fprintln(m.Notes, "Warning:", line(text))
}

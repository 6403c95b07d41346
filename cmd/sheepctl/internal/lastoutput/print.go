package lastoutput

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"
	"unicode"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/shepherd-project/shepherd/api/wire/postmortem"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
)

// Print prints what Read has returned: a workload's pods with their output, or a table of all.
func (r *Reader) Print(w io.Writer, list *postmortem.List) error {
	if len(list.Pods) == 0 {
		subject := r.subject()
		if len(list.Unavailable) > 0 {
			return fmt.Errorf("the nodes that responded have no deleted pods %s", subject)
		}
		fmt.Fprintf(r.Notes, "No deleted or failed pods %s. Nodes keep them for up to 7 days.\n", subject)
		return nil
	}
	if r.Workload == "" {
		return r.printTable(w, list)
	}
	out := bufio.NewWriter(w)
	for i := range list.Pods {
		printPod(out, &list.Pods[i])
	}
	err := out.Flush()
	if list.Omitted > 0 {
		fmt.Fprintf(r.Notes, "Pods not shown: %d. Raise --pods, or name one that `sheepctl postmortem -n %s` lists.\n", list.Omitted, r.Namespace)
	}
	return err
}

func (r *Reader) subject() string {
	if r.Workload == "" {
		return "in namespace " + r.Namespace
	}
	return "of " + r.Workload + " in namespace " + r.Namespace
}

func (r *Reader) printTable(w io.Writer, list *postmortem.List) error {
	t := screen.NewColumns(w, 3)
	t.Printf("WORKLOAD\tPOD\tNODE\tDELETED\tLAST STATE\n")
	for _, p := range list.Pods {
		deleted := "not yet"
		if !p.Deleted.IsZero() {
			deleted = duration.HumanDuration(max(time.Since(p.Deleted), 0)) + " ago"
		}
		t.Printf("%s\t%s\t%s\t%s\t%s\n", p.Workload(), p.Name, p.Node, deleted, lastState(&p))
	}
	err := t.Flush()
	if list.Omitted > 0 {
		fmt.Fprintf(r.Notes, "Older pods not shown: %d.\n", list.Omitted)
	}
	fmt.Fprintf(r.Notes, "For their output, run: sheepctl postmortem WORKLOAD -n %s\n", r.Namespace)
	return err
}

// lastState is that of the first container, which is one that failed if any did.
func lastState(p *postmortem.Pod) string {
	if p.Reason != "" || len(p.Containers) == 0 {
		return cmp.Or(p.Reason, "never started")
	}
	c := &p.Containers[0]
	if len(c.Runs) == 0 {
		return cmp.Or(c.Reason, "never started")
	}
	last := &c.Runs[len(c.Runs)-1]
	if p.Failed && last.Reason == postmortem.ReasonStopped { // the run before it has failed
		last = &c.Runs[0]
	}
	return ending(last)
}

func ending(run *postmortem.Run) string {
	switch {
	case run.ExitCode == nil:
		return "last seen running"
	case run.Reason == "" || run.Reason == "Error" || run.Reason == "Completed":
		return fmt.Sprintf("exit code %d", *run.ExitCode)
	}
	return fmt.Sprintf("exit code %d (%s)", *run.ExitCode, run.Reason)
}

func printPod(w io.Writer, p *postmortem.Pod) {
	state := "not deleted yet"
	if !p.Deleted.IsZero() {
		state = "deleted at " + date(p.Deleted)
	}
	fmt.Fprintf(w, "=== Pod %s on node %s, %s\n", line(p.Name), line(cmp.Or(p.Node, "<none>")), state)
	if p.Reason != "" {
		fmt.Fprintln(w, line(p.Reason+": "+p.Message))
	}
	for _, c := range p.Containers {
		if len(c.Runs) == 0 {
			fmt.Fprintln(w, line(fmt.Sprintf("--- Container %s (%s) never started", c.Name, c.Image)))
		}
		for i := range c.Runs {
			printRun(w, &c, &c.Runs[i])
		}
		if c.Reason != "" {
			fmt.Fprintln(w, line("Waiting: "+strings.TrimSuffix(c.Reason+": "+c.Message, ": ")))
		}
	}
	fmt.Fprintln(w)
}

func printRun(w io.Writer, c *postmortem.Container, run *postmortem.Run) {
	title := fmt.Sprintf("--- Container %s (%s), run %d: %s", c.Name, c.Image, run.Attempt+1, ending(run))
	if !run.Finished.IsZero() {
		title += " at " + date(run.Finished)
	}
	fmt.Fprintln(w, line(title))
	if run.Message != "" {
		fmt.Fprintln(w, "Message:", line(run.Message))
	}
	if run.Truncated {
		fmt.Fprintln(w, "    [earlier output is left out: --since prints it]")
	}
	for text := range strings.Lines(cmp.Or(run.Output, "[no output]")) {
		fmt.Fprintln(w, "    "+escape(strings.TrimRight(text, "\r\n"))) // indented, so that it cannot pass for a heading
	}
}

func date(t time.Time) string { return t.UTC().Format(time.DateTime) + " UTC" }

// line makes one line of a text from a pod.
func line(text string) string { return escape(strings.Join(strings.Fields(text), " ")) }

var colors = regexp.MustCompile("\x1b\\[[0-9;]*m")

// escape drops colors, and spells out other control characters, so that a pod cannot drive the terminal.
func escape(text string) string {
	if !strings.ContainsFunc(text, unicode.IsControl) {
		return text
	}
	var out strings.Builder
	for _, r := range colors.ReplaceAllString(text, "") {
		if unicode.IsControl(r) && r != '\t' {
			fmt.Fprintf(&out, `\x%02x`, r)
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}

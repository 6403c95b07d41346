package deploy

import "fmt"

// plan is what a command tells the user before it changes anything.
//
// The functions that return a plan are pure: they get what was read from the machines and the cluster, and
// neither read, print nor change anything. Where a decision says what to read next, a command has several.
// One that fails also returns the lines that precede its error.
type plan []planLine

type planLine struct {
	kind lineKind
	text string
}

type lineKind int

const (
	plainLine  lineKind = iota
	outageLine          // downtime that the request implies; only a terminal is asked about it
	costLine            // a loss that needs the user's consent
)

func (p *plan) say(format string, args ...any) {
	*p = append(*p, planLine{plainLine, fmt.Sprintf(format, args...)})
}

// sayOf adds a line about one machine.
func (p *plan) sayOf(h *host, format string, args ...any) {
	p.say("%s: %s", h.label, fmt.Sprintf(format, args...))
}

func (p *plan) outage(format string, args ...any) {
	*p = append(*p, planLine{outageLine, fmt.Sprintf(format, args...)})
}

func (p *plan) cost(format string, args ...any) {
	*p = append(*p, planLine{costLine, fmt.Sprintf(format, args...)})
}

// show prints a plan, and counts its warnings for confirm.
func (r *run) show(p plan) {
	for _, line := range p {
		switch line.kind {
		case plainLine:
			r.say("%s", line.text)
		case outageLine:
			r.outage("%s", line.text)
		case costLine:
			r.cost("%s", line.text)
		}
	}
}

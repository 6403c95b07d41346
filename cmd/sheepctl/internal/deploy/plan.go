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
func (p *plan) sayOf(label, format string, args ...any) {
	p.say("%s: %s", label, fmt.Sprintf(format, args...))
}

func (p *plan) outage(format string, args ...any) {
	*p = append(*p, planLine{outageLine, fmt.Sprintf(format, args...)})
}

func (p *plan) cost(format string, args ...any) {
	*p = append(*p, planLine{costLine, fmt.Sprintf(format, args...)})
}

// show prints a plan, and counts its warnings for confirm.
func (c *console) show(p plan) {
	for _, line := range p {
		switch line.kind {
		case plainLine:
			c.say("%s", line.text)
		case outageLine:
			c.outage("%s", line.text)
		case costLine:
			c.cost("%s", line.text)
		}
	}
}

// cost notes a loss that needs the user's consent.
func (c *console) cost(format string, args ...any) {
	c.costs++
	c.say("warning: "+format, args...)
}

// outage notes downtime that the request implies. It does not stop a script.
func (c *console) outage(format string, args ...any) {
	c.outages++
	c.say("warning: "+format, args...)
}

// hasCosts reports whether a warning needs consent, also in a script.
func (c *console) hasCosts() bool { return c.costs > 0 }

// hasWarnings reports whether a warning needs consent on a terminal.
func (c *console) hasWarnings() bool { return c.costs+c.outages > 0 }

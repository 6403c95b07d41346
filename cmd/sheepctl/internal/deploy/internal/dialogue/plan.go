package dialogue

import "fmt"

// Plan is what a command tells the user before it changes anything.
//
// The functions that return a plan are pure: they get what was read from the machines and the cluster, and
// neither read, print nor change anything. Where a decision says what to read next, a command has several.
// One that fails also returns the lines that precede its error.
type Plan []planLine

type planLine struct {
	Kind LineKind
	Text string
}

type LineKind int

const (
	plainLine  LineKind = iota
	OutageLine          // downtime that the request implies; only a terminal is asked about it
	CostLine            // a loss that needs the user's consent
)

func (p *Plan) Say(format string, args ...any) {
	*p = append(*p, planLine{plainLine, fmt.Sprintf(format, args...)})
}

// SayOf adds a line about one machine.
func (p *Plan) SayOf(label, format string, args ...any) {
	p.Say("%s: %s", label, fmt.Sprintf(format, args...))
}

func (p *Plan) Outage(format string, args ...any) {
	*p = append(*p, planLine{OutageLine, fmt.Sprintf(format, args...)})
}

func (p *Plan) Cost(format string, args ...any) {
	*p = append(*p, planLine{CostLine, fmt.Sprintf(format, args...)})
}

// Show prints a plan, and counts the warnings that need consent.
func (c *Console) Show(p Plan) {
	for _, line := range p {
		switch line.Kind {
		case plainLine:
			c.Say("%s", line.Text)
		case OutageLine:
			c.Outage("%s", line.Text)
		case CostLine:
			c.Cost("%s", line.Text)
		}
	}
}

// Cost notes a loss that needs the user's consent.
func (c *Console) Cost(format string, args ...any) {
	c.costs++
	c.Say("warning: "+format, args...)
}

// Outage notes downtime that the request implies. It does not stop a script.
func (c *Console) Outage(format string, args ...any) {
	c.outages++
	c.Say("warning: "+format, args...)
}

// HasCosts reports whether a warning needs consent, also in a script.
func (c *Console) HasCosts() bool { return c.costs > 0 }

// HasWarnings reports whether a warning needs consent on a terminal.
func (c *Console) HasWarnings() bool { return c.costs+c.outages > 0 }

package drill

import (
	"encoding/xml"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// The picture's geometry, and colors that work on light and dark backgrounds.
const (
	svgWidth, plotLeft, plotRight = 960, 132, 884
	rowHeight, barHeight          = 17, 10
	replicasHeight                = 64
	charWidth                     = 7 // an upper estimate
	maxLaneName, maxEventLabel    = 18, 44

	colorFault, colorFailed = "#cf8a1d", "#e0524a"
)

var groupColors = [...]string{groupWrites: "#3a9b83", groupReads: "#5b8fd0", groupWatches: "#9384cc", groupProbes: "#8593a0"}

// picture draws a part of a timeline.
type picture struct {
	strings.Builder
	Timeline
	from, to, zero time.Time
}

// SVG draws the timeline. It has no style or script, so it passes a strict content security
// policy. Text takes the color of the page.
func (t Timeline) SVG() string { return t.draw(t.Start, t.End) }

// closeUp draws the time from the fault to the controllers' start; "" without an election.
func (t Timeline) closeUp() string {
	i := slices.IndexFunc(t.Events, func(e Event) bool { return e.Kind == wire.EventControllers && e.Time.After(t.fault) })
	if i < 0 {
		return ""
	}
	span := max(t.Events[i].Time.Sub(t.fault), 50*time.Millisecond)
	from, to := t.fault.Add(-span/2), t.fault.Add(2*span)
	if from.Before(t.Start) || to.After(t.End) {
		return ""
	}
	return t.draw(from, to)
}

func (t Timeline) draw(from, to time.Time) string {
	p := &picture{Timeline: t, from: from, to: from.Add(max(to.Sub(from), time.Millisecond)), zero: t.fault}
	if t.fault.IsZero() {
		p.zero = from
	}
	events := slices.DeleteFunc(slices.Clone(t.Events), func(e Event) bool { return e.label() == "" || !p.shows(e.Time) })
	top := max(len(events), 1)*rowHeight + 10
	bottom := top
	for group := range groupColors {
		first := bottom
		for i, l := range t.lanes {
			if l.group == group {
				p.lane(i, bottom+4)
				bottom += rowHeight
			}
		}
		if bottom > first {
			bottom += 8
		}
	}
	if len(t.replicas) > 0 {
		p.replicaCounts(bottom)
		bottom += replicasHeight + 8
	}
	if t.faultEnd.After(t.fault) {
		fmt.Fprintf(p, `<path d="M%d %dH%dV%dH%[1]dz" fill="%[5]s" opacity=".1"/>`, p.x(t.fault), top-2, p.x(t.faultEnd), bottom, colorFault)
	}
	p.axis(bottom)
	p.text(svgWidth, top-6, `text-anchor="end" opacity=".7"`, "longest gap")
	// Labels in the right part point left, the latest on top, so that their lines do not cross them.
	right := slices.IndexFunc(events, func(e Event) bool { return p.x(e.Time)+len(p.caption(e))*charWidth > plotRight })
	if right >= 0 {
		slices.Reverse(events[right:])
	}
	for i, e := range events {
		p.event(e, i*rowHeight+8, bottom, right >= 0 && i >= right)
	}
	return fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" role="img" aria-label="Timeline of the drill" font-family="system-ui, sans-serif" font-size="12" fill="currentColor">%s</svg>`,
		svgWidth, bottom+24, p.String())
}

func (p *picture) shows(t time.Time) bool { return !t.Before(p.from) && !t.After(p.to) }

func (p *picture) x(t time.Time) int {
	return plotLeft + int((plotRight-plotLeft)*min(max(float64(t.Sub(p.from))/float64(p.to.Sub(p.from)), 0), 1))
}

// text is the only way for a string to enter the picture.
func (p *picture) text(x, y int, attributes, text string) {
	fmt.Fprintf(p, `<text x="%d" y="%d" %s>`, x, y, attributes)
	_ = xml.EscapeText(p, []byte(text)) // a Builder does not fail
	p.WriteString("</text>")
}

func (p *picture) lane(i, y int) {
	l := p.lanes[i]
	p.text(0, y+barHeight-1, `opacity=".7"`, shorten(l.name, maxLaneName))
	fmt.Fprintf(p, `<path d="M%d %dH%d" stroke="currentColor" stroke-width="%d" opacity=".06"/>`, plotLeft, y+barHeight/2, plotRight, barHeight)
	p.ticks(l.ok, y, barHeight, groupColors[l.group])
	p.ticks(slices.SortedFunc(slices.Values(l.failed), time.Time.Compare), y, barHeight/2-1, colorFailed)
	p.text(svgWidth, y+barHeight-1, `text-anchor="end" opacity=".7"`, human(p.laneGap(i, p.zero)))
}

// replicaCounts draws a step chart, with the number at each step that has room for it.
func (p *picture) replicaCounts(y int) {
	most := max(slices.MaxFunc(p.replicas, func(a, b ReplicaCount) int { return a.Ready - b.Ready }).Ready, 1)
	base := y + replicasHeight
	p.text(0, base-4, `opacity=".7"`, "Ready replicas")
	for i, c := range p.replicas {
		left, right, top := p.x(c.time), plotRight, base-(replicasHeight-rowHeight)*c.Ready/most
		if i+1 < len(p.replicas) {
			right = p.x(p.replicas[i+1].time)
		}
		if i == 0 {
			left = plotLeft
		}
		color := groupColors[groupWrites]
		if c.Ready < p.replicas[0].Ready {
			color = colorFailed
		}
		fmt.Fprintf(p, `<path d="M%d %dV%dH%dV%[2]dz" fill="%[5]s" opacity=".45"/>`, left, base, top, right, color)
		if label := fmt.Sprint(c.Ready); right-left > len(label)*charWidth+4 {
			p.text(left+2, top-3, `opacity=".7"`, label)
		}
	}
}

// ticks merges those that touch, so the picture's size does not grow with the load.
func (p *picture) ticks(times []time.Time, y, height int, color string) {
	const width = 2
	var runs [][2]int
	for _, t := range times {
		switch x := p.x(t); {
		case !p.shows(t):
		case len(runs) > 0 && x <= runs[len(runs)-1][1]:
			runs[len(runs)-1][1] = x + width
		default:
			runs = append(runs, [2]int{x, x + width})
		}
	}
	if len(runs) == 0 {
		return
	}
	fmt.Fprintf(p, `<path stroke="%s" stroke-width="%d" d="`, color, height)
	for _, run := range runs {
		fmt.Fprintf(p, "M%d %dH%d", run[0], y+barHeight/2, run[1])
	}
	p.WriteString(`"/>`)
}

// axis counts from the fault, in steps of 1, 2 or 5 times a power of ten.
func (p *picture) axis(y int) {
	step := time.Millisecond
	for i := 0; p.to.Sub(p.from)/step > 10; i++ {
		step = step / 2 * []time.Duration{4, 5, 4}[i%3]
	}
	fmt.Fprintf(p, `<path d="M%d %dH%d" stroke="currentColor" opacity=".25"/>`, plotLeft, y, plotRight)
	for d := p.from.Sub(p.zero).Truncate(step); d <= p.to.Sub(p.zero); d += step {
		x, label := p.x(p.zero.Add(d)), fmt.Sprintf("%g s", float64(d.Milliseconds())/1000)
		if step < 500*time.Millisecond {
			label = fmt.Sprintf("%d ms", d.Milliseconds())
		}
		fmt.Fprintf(p, `<path d="M%d %dv4" stroke="currentColor" opacity=".25"/>`, x, y)
		p.text(x, y+18, `text-anchor="middle" opacity=".7"`, label)
	}
}

func (p *picture) caption(e Event) string {
	label := shorten(e.label(), maxEventLabel)
	if e.Kind == eventFault {
		return label
	}
	return label + " · " + human(e.Time.Sub(p.zero))
}

func (p *picture) event(e Event, y, bottom int, leftwards bool) {
	x, label, color, line := p.x(e.Time), p.caption(e), colorFault, `stroke-width="1.5"`
	if e.Kind != eventFault {
		color, line = "currentColor", `opacity=".45" stroke-dasharray="2 2"`
	}
	fmt.Fprintf(p, `<path d="M%d %dV%d" stroke="%s" %s/><circle cx="%[1]d" cy="%[2]d" r="2.5" fill="%[4]s"/>`, x, y, bottom, color, line)
	if leftwards {
		p.text(x-8, y+4, `text-anchor="end"`, label)
	} else {
		p.text(x+8, y+4, "", label)
	}
}

// shorten keeps the end, where the names of servers differ.
func shorten(text string, limit int) string {
	if runes := []rune(text); len(runes) > limit {
		return string(runes[:limit/2]) + "…" + string(runes[len(runes)-limit/2+1:])
	}
	return text
}

func human(d time.Duration) string {
	if d.Abs() < time.Second {
		return fmt.Sprintf("%d ms", d.Milliseconds())
	}
	return fmt.Sprintf("%.1f s", d.Seconds())
}

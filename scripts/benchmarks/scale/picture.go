package main

import (
	"fmt"
	"math"
	"strings"
)

// picture plots the latency of a Deployment against the cluster's size, as SVG.
func picture(ours, theirs results) string {
	const left, right, top, bottom = 60.0, 620.0, 60.0, 290.0
	sizes := sizesOf(ours, theirs)[1:] // without the empty cluster
	highest := 1.0
	for _, size := range sizes {
		highest = max(highest, ours[size][mGuarded], theirs[size][mGuarded])
	}
	step := 10 * math.Ceil(highest*1.1/40)
	y := func(ms float64) float64 { return bottom - (bottom-top)*ms/(4*step) }
	x := func(size int) float64 {
		first, last := float64(sizes[0]), float64(sizes[len(sizes)-1])
		return left + 30 + (right-left-60)*math.Log(float64(size)/first)/math.Log(max(2, last/first))
	}
	var b strings.Builder
	text := func(x, y float64, anchor, color, text string) {
		fmt.Fprintf(&b, `<text x="%.0f" y="%.0f" text-anchor="%s" fill="%s">%s</text>`+"\n", x, y, anchor, color, text)
	}
	b.WriteString(`<svg xmlns="http://www.w3.org/2000/svg" width="640" height="340" viewBox="0 0 640 340" font-family="sans-serif" font-size="13">` + "\n")
	b.WriteString(`<rect width="640" height="340" fill="#fff"/>` + "\n")
	text(left, 22, "start", "#222", "From a new Deployment to its pod Running, with a quota and policies (median)")
	text((left+right)/2, bottom+40, "middle", "#555", "pods in the cluster (log scale)")
	for ms := 0.0; ms <= 4*step; ms += step {
		fmt.Fprintf(&b, `<path d="M%.0f %.0fH%.0f" stroke="#ddd"/>`+"\n", left, y(ms), right)
		text(left-6, y(ms)+4, "end", "#555", fmt.Sprintf("%.0f ms", ms))
	}
	for _, size := range sizes {
		text(x(size), bottom+20, "middle", "#555", fmt.Sprint(size))
	}
	for i, line := range []struct {
		name, color string
		results     results
	}{{"Shepherd", "#0b62a4", ours}, {"Kubernetes", "#b8500a", theirs}} {
		points := ""
		for _, size := range sizes {
			if ms, ok := line.results[size][mGuarded]; ok {
				points += fmt.Sprintf("%.0f,%.0f ", x(size), y(ms))
				fmt.Fprintf(&b, `<circle cx="%.0f" cy="%.0f" r="4" fill="%s"/>`+"\n", x(size), y(ms), line.color)
				text(x(size), y(ms)-10, "middle", line.color, line.results.cell(size, mGuarded))
			}
		}
		fmt.Fprintf(&b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n", points, line.color)
		text(left+110*float64(i), 44, "start", line.color, "● "+line.name)
	}
	return b.String() + "</svg>\n"
}

package main

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/stats"
)

// Sizes of the picture, in pixels.
const (
	pictureWidth, rowHeight = 760, 70
	left, right, top        = 110, 24, 46
	shortest, longest       = 10.0, 10_000.0 // ends of the axis, in ms
)

// across is where a time stands on the axis, which is logarithmic.
func across(ms float64) float64 {
	share := math.Log(min(max(ms, shortest), longest)/shortest) / math.Log(longest/shortest)
	return left + share*(pictureWidth-left-right)
}

// draw makes an SVG: a dot for each gap, in milliseconds, and a line at the
// median. It reads on a light and on a dark page.
func draw(title string, gaps []int64) string {
	var s strings.Builder
	const height = top + rowHeight + 34
	fmt.Fprintf(&s, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="13" role="img">`+"\n", pictureWidth, height)
	fmt.Fprintf(&s, `<title>%s</title>`+"\n"+`<rect width="100%%" height="100%%" fill="#fff"/>`+"\n", title)
	fmt.Fprintf(&s, `<text x="%d" y="24" font-size="15" font-weight="bold" fill="#222">%s</text>`+"\n", 16, title)
	for _, tick := range []struct {
		ms   float64
		text string
	}{{10, "10 ms"}, {100, "100 ms"}, {1000, "1 s"}, {10_000, "10 s"}} {
		fmt.Fprintf(&s, `<line x1="%.1f" y1="%d" x2="%.1f" y2="%d" stroke="#ddd"/>`+"\n", across(tick.ms), top, across(tick.ms), height-30)
		fmt.Fprintf(&s, `<text x="%.1f" y="%d" text-anchor="middle" fill="#555">%s</text>`+"\n", across(tick.ms), height-12, tick.text)
	}
	const y = top + rowHeight/2
	fmt.Fprintf(&s, `<text x="16" y="%d" fill="#222">Shepherd</text>`+"\n", y+4)
	for n, ms := range slices.Sorted(slices.Values(gaps)) {
		// Dots that would hide each other stand side by side.
		fmt.Fprintf(&s, `<circle cx="%.1f" cy="%d" r="4" fill="#2563eb" fill-opacity="0.45"/>`+"\n", across(float64(ms)), y+(n%5-2)*5)
	}
	if len(gaps) > 0 {
		median := stats.Median(gaps)
		x := across(float64(median))
		fmt.Fprintf(&s, `<line x1="%.1f" y1="%d" x2="%.1f" y2="%d" stroke="#b91c1c" stroke-width="2"/>`+"\n", x, y-22, x, y+22)
		fmt.Fprintf(&s, `<text x="%.1f" y="%d" fill="#b91c1c">%d ms</text>`+"\n", x+6, y-16, median)
	}
	s.WriteString("</svg>\n")
	return s.String()
}

package runfrom

import (
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"
	"time"
)

// The log is cut at any byte, with or without an error. Standard error may have an earlier time than the line before it.
func TestEachLineIsPrintedOnce(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		var times []time.Time
		var lines []string
		at := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
		for i := range 40 {
			at = at.Add(time.Duration(random.IntN(400)-50) * time.Millisecond)
			times, lines = append(times, at), append(lines, fmt.Sprintf("line %d\n", i/2))
		}
		lines[len(lines)-1] = "no line break"
		logSince := func(since time.Time) string {
			var log strings.Builder
			for i, line := range lines {
				if !times[i].Before(since) {
					log.WriteString(times[i].Format(time.RFC3339Nano) + " " + line)
				}
			}
			return log.String()
		}

		var got strings.Builder
		o := &output{to: &got}
		for range 5 {
			log := logSince(o.since)
			cut := []error{io.EOF, io.ErrUnexpectedEOF}[random.IntN(2)]
			err := o.copy(io.MultiReader(strings.NewReader(log[:random.IntN(len(log)+1)]), iotest.ErrReader(cut)), false)
			if (err == nil) != (cut == io.EOF) {
				t.Fatalf("seed %d: %v after %v", seed, err, cut)
			}
		}
		if err := o.copy(strings.NewReader(logSince(o.since)), true); err != nil {
			t.Fatal(err)
		}
		if want := strings.Join(lines, ""); got.String() != want {
			t.Fatalf("seed %d: got\n%s\nwant\n%s", seed, &got, want)
		}
	}
}

package lifecycle

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// buildOutput collects the output of a build, and reports once a minute that output still arrives.
// The gates stop a silent test, and an earlier release takes many minutes to compile with its own dependencies.
type buildOutput struct {
	report   func(latest []byte)
	reported time.Time
	all      []byte
}

func (b *buildOutput) Write(p []byte) (int, error) {
	b.all = append(b.all, p...)
	if time.Since(b.reported) >= time.Minute {
		b.reported = time.Now()
		b.report(bytes.TrimSpace(p))
	}
	return len(p), nil
}

func TestBuildReportsOnlyProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var reports []string
		out := &buildOutput{report: func(latest []byte) { reports = append(reports, string(latest)) }}
		for step := range 4 {
			fmt.Fprintln(out, step)
			time.Sleep(30 * time.Second)
		}
		time.Sleep(time.Hour) // the build hangs
		if want := []string{"0", "2"}; !slices.Equal(reports, want) {
			t.Errorf("the reports are %q, want %q", reports, want)
		}
		if want := "0\n1\n2\n3\n"; string(out.all) != want {
			t.Errorf("the output is %q, want %q", out.all, want)
		}
	})
}

package wire

import (
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestCauseSurvivesWrapping(t *testing.T) {
	err := errors.Join(nil, fmt.Errorf("read: %w", WithCause(io.EOF, CauseVolume)))
	if CauseOf(err) != CauseVolume || !errors.Is(err, io.EOF) || err.Error() != "read: EOF" {
		t.Errorf("got %q with the cause %q", err, CauseOf(err))
	}
	if WithCause(nil, CauseVolume) != nil || WithCause(io.EOF, "") != io.EOF || CauseOf(io.EOF) != "" || CauseOf(nil) != "" {
		t.Error("an error or a cause has come from nothing")
	}
}

func TestRemedyKeepsItsReleasedFormat(t *testing.T) {
	const stored = "the disk is full. Remedy: free space; then wait"
	problem, remedy := CutRemedy(stored)
	if problem != "the disk is full" || remedy != "free space; then wait" || JoinRemedy(problem, remedy) != stored {
		t.Errorf("got %q and %q", problem, remedy)
	}
	if problem, remedy := CutRemedy("no remedy. None"); problem != "no remedy. None" || remedy != "" {
		t.Errorf("got %q and %q", problem, remedy)
	}
}

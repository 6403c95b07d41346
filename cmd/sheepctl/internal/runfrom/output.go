package runfrom

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/poll"
)

// lastLinesTimeout limits the wait for the rest of the log of a command that has ended. Its node may be lost.
const lastLinesTimeout = 30 * time.Second

// output prints each line of a log once, although the log is read several times.
type output struct {
	to io.Writer
	// since is where the next read begins. A request can name only whole seconds. It is a second before the latest
	// line, because the times of standard output and standard error may overlap.
	since time.Time
	// printed counts the lines of that second, and of the next.
	printed [2]int
}

// copy takes lines with timestamps from o.since on. Unless the log is complete, a line without an end is left for the
// next read.
func (o *output) copy(log io.Reader, complete bool) error {
	lines := bufio.NewReader(log)
	for skip := o.printed[0] + o.printed[1]; ; skip-- {
		line, err := lines.ReadBytes('\n')
		isLast := errors.Is(err, io.EOF)
		if err != nil && !isLast {
			return err
		}
		isWhole := !isLast || (complete && len(line) > 0)
		if isWhole && skip <= 0 {
			if err := o.print(line); err != nil {
				return finalError{err}
			}
		}
		if isLast {
			return nil
		}
	}
}

func (o *output) print(line []byte) error {
	stamp, text, _ := bytes.Cut(line, []byte(" "))
	at, err := time.Parse(time.RFC3339Nano, string(stamp))
	if err != nil {
		return fmt.Errorf("a line of the log has no timestamp: %w", err)
	}
	at = at.Truncate(time.Second)
	switch ahead := at.Sub(o.since); {
	case ahead == 2*time.Second:
		o.since, o.printed = at.Add(-time.Second), [2]int{o.printed[1], 1}
	case ahead > 2*time.Second:
		o.since, o.printed = at.Add(-time.Second), [2]int{0, 1}
	case ahead >= 0:
		o.printed[ahead/time.Second]++
	}
	_, err = o.to.Write(text)
	return err
}

// copyLog continues an output. With follow, it lasts until the container ends or the connection is lost.
func (r *run) copyLog(ctx context.Context, container string, o *output, follow bool) error {
	options := &corev1.PodLogOptions{Container: container, Follow: follow, Timestamps: true}
	if !o.since.IsZero() {
		options.SinceTime = &metav1.Time{Time: o.since}
	}
	log, err := r.pods.GetLogs(r.Name, options).Stream(ctx)
	if err != nil {
		return err
	}
	defer log.Close()
	return o.copy(log, !follow)
}

// stream prints the command's output until it has ended. Only the pod's status proves that, and not the end of a response.
func (r *run) stream(ctx context.Context, o *output) error {
	told := false
	err := poll.Until(ctx, func(ctx context.Context) (bool, error) {
		if endOf(r.pod) != nil {
			return true, nil
		}
		err := r.copyLog(ctx, mainName(r.pod), o, true)
		if errors.As(err, &finalError{}) || ctx.Err() != nil {
			return false, errors.Join(err, ctx.Err())
		}
		if err != nil && !told {
			r.say("the output of the pod %s is interrupted, and will continue: %v", r.Name, err)
		}
		told = err != nil
		return false, r.refresh(ctx)
	})
	if err != nil {
		return err
	}
	if mainState(r.pod).Terminated == nil { // the container has no log
		return nil
	}
	last, cancel := context.WithTimeout(ctx, lastLinesTimeout)
	defer cancel()
	if err := r.retry(last, func() error { return r.copyLog(ctx, mainName(r.pod), o, false) }); err != nil {
		r.warn("the output of the pod %s may lack its last lines: %v", r.Name, err)
	}
	return ctx.Err()
}

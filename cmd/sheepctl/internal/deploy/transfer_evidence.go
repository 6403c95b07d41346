package deploy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

const evidenceInterval = 2 * time.Second

type verdict int

const (
	proved  verdict = iota
	awaited         // it may still come
	failed          // waiting does not help
	lost            // as failed, but that was announced
)

// result is the state of one thing that must come back.
type result struct {
	subject, text string
	verdict       verdict
	progress      int64 // while it rises, the wait goes on
}

func newResult(subject string, v verdict, format string, args ...any) result {
	return result{subject: subject, verdict: v, text: subject + " " + fmt.Sprintf(format, args...)}
}

// prove polls until nothing is awaited, or nothing has advanced for the timeout. It prints the
// evidence, and records what is missing. Only an interrupt is an error.
func (x *transfer) prove(ctx context.Context, what string, timeout time.Duration, check func(context.Context) ([]result, error)) error {
	said, furthest := map[string]bool{}, map[string]int64{}
	advanced := time.Now()
	defer x.waitFor("")
	return poll(ctx, evidenceInterval, func(ctx context.Context) (bool, error) {
		results, err := check(ctx)
		if err != nil {
			results = []result{newResult(what, awaited, "cannot be checked: %v", err)}
		}
		var waiting []string
		for _, r := range results {
			switch {
			case r.verdict == proved && !said[r.subject]:
				x.say("%s", r.text)
				said[r.subject], advanced = true, time.Now()
			case r.verdict == awaited:
				waiting = append(waiting, r.text)
			}
			if r.progress > furthest[r.subject] {
				furthest[r.subject], advanced = r.progress, time.Now()
			}
		}
		if len(waiting) == 0 || time.Since(advanced) > timeout {
			x.record(results)
			return true, ctx.Err()
		}
		x.waitFor(some(waiting))
		return false, nil
	})
}

func (x *transfer) record(results []result) {
	for _, r := range results {
		switch r.verdict {
		case awaited, failed:
			x.missing = append(x.missing, r.text)
		case lost:
			x.lost = append(x.lost, r.text)
		}
	}
}

// listMissing is nil if the list is empty.
func listMissing(heading string, items []string) error {
	if len(items) == 0 {
		return nil
	}
	for _, item := range items {
		heading += "\n- " + strings.ReplaceAll(printable(item), "\n", "\n  ")
	}
	return errors.New(heading)
}

// checkWorkloads wants as many ready pods as before. It must follow checkVolumes.
func (x *transfer) checkWorkloads(ctx context.Context, before []corev1.Pod, believed func(*corev1.Pod) bool) (results []result, err error) {
	if len(before) == 0 {
		return nil, nil
	}
	pods, err := listOf[corev1.Pod](ctx, x.first(), podsPath)
	if err != nil {
		return nil, err
	}
	workloads, err := x.workloads(ctx)
	if err != nil {
		return nil, err
	}
	for _, w := range succession.Compare(before, pods, workloads, believed) {
		r := newResult(w.Workload, awaited, "has %d of %d pod(s) ready", w.Ready, w.Want)
		r.progress = int64(w.Ready)
		switch i := slices.IndexFunc(w.Claims, func(claim string) bool { return x.unfilled[claim] }); {
		case w.Ready >= w.Want:
			r.verdict = proved
		case i >= 0:
			r.verdict, r.text = lost, r.text+", and waits for the data of claim "+w.Claims[i]
		case w.Why != "":
			r.text += ": " + w.Why
		}
		results = append(results, r)
	}
	return results, nil
}

package imagepull

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/image/imagecopy"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

const (
	// silenceTimeout is how long a registry may be silent before other nodes are asked too.
	silenceTimeout = 2 * time.Second
	// staleTimeout is how long it must be silent before a pod with the policy Always gets an imported
	// image that its revision has not run. A new rollout should not get an old tag from a slow registry.
	staleTimeout = 8 * time.Second
	// silencePoll is how often that is checked.
	silencePoll = 100 * time.Millisecond
)

// Copier gets an image without its registry; see imagecopy.Copier.
type Copier interface {
	Copy(context.Context, imagecopy.Request) (img *image.Image, origin string, err error)
	Recorded(context.Context, imagecopy.Request) (bool, error)
}

// CopyError is the error of a pull after which no other node helped either.
type CopyError struct{ Pull, Copy error }

func (e *CopyError) Error() string {
	return fmt.Sprintf("%v; not copied from another node: %v", e.Pull, e.Copy)
}

// Unwrap returns both errors.
func (e *CopyError) Unwrap() []error { return []error{e.Pull, e.Copy} }

// Workload is the same for pods of one controller and template, with the same volumes.
func Workload(pod *corev1.Pod) string { return volumemove.WorkloadOf(pod) }

// Start starts or joins a pull, and calls notify when it has succeeded or failed. An import comes before
// the registry; see takeImport. If the registry fails or stays silent, other nodes are asked, and the first
// image to arrive wins. Other pods may join the pull, so life must be the agent's context and not the pod's.
func (p *Puller) Start(life context.Context, r Request, notify func()) *Pull {
	if p.cfg.Copier == nil {
		return p.join(life, r, notify)
	}
	ctx, cancel := context.WithCancel(life)
	t := &Pull{Done: make(chan struct{}), Began: time.Now(), Cancel: cancel}
	p.wg.Go(func() {
		defer cancel()
		if !p.takeOwn(ctx, life, r, t) && !p.takeImport(ctx, life, r, t) {
			f := &fallback{Puller: p, life: life, request: r, pull: p.join(life, r, func() {}), retry: loop.Backoff{Base: retryBase, Limit: RetryLimit}}
			f.run(ctx, t)
		}
		close(t.Done)
		notify()
	})
	return t
}

// fallback is one pod's pull, and the copy that may run beside it. Ending a silent pull would need a timeout:
// a short one would break slow registries, and a long one would delay replacements.
type fallback struct {
	*Puller
	life    context.Context
	request Request

	pull    *Pull
	failure error // of pull, once it has ended

	copy      *Pull // nil if none is in flight
	copyCause error // why it was started
	copyFinal bool  // a later one would not be any different
	retry     loop.Backoff
	retryAt   time.Time
}

// run sets the result of t.
func (f *fallback) run(ctx context.Context, t *Pull) {
	defer f.pull.Cancel()
	defer f.cancelCopy()
	tick := time.NewTicker(silencePoll)
	defer tick.Stop()
	if err := f.pull.backingOff; err != nil && mayCopy(err) {
		f.startCopy(err, 0)
	}
	for pulled := f.pull.Done; ; {
		var copied chan struct{}
		if f.copy != nil {
			copied = f.copy.Done
		}
		select {
		case <-ctx.Done():
			t.Err = ctx.Err()
			return
		case <-pulled:
			pulled, f.failure = nil, f.pull.Err
			t.take(f.pull)
			if f.failure == nil || !mayCopy(f.failure) {
				return
			}
			if errors.Is(f.failure, image.ErrRefused) {
				f.cancelCopy() // the pod could not have pulled it
			}
		case <-copied:
			if f.copy.Err == nil {
				t.take(f.copy)
				t.Bypassed = f.copyCause
				return
			}
			if f.copyFinal {
				t.Err = &CopyError{Pull: f.failure, Copy: f.copy.Err}
				if f.copy.RetryAt.After(t.RetryAt) {
					t.RetryAt = f.copy.RetryAt
				}
				return
			}
			f.copy, f.retryAt = nil, time.Now().Add(f.retry.Next())
		case <-tick.C:
		}
		f.startCopyIfDue()
	}
}

func (t *Pull) take(from *Pull) {
	t.Image, t.Origin, t.Err, t.CredentialsErr, t.RetryAt = from.Image, from.Origin, from.Err, from.CredentialsErr, from.RetryAt
}

// mayCopy says whether another node could help after an error of a pull.
func mayCopy(err error) bool {
	return !errors.Is(err, image.ErrNoSpace) && !errors.Is(err, image.ErrInvalidReference) && !errors.Is(err, context.Canceled)
}

func (f *fallback) startCopyIfDue() {
	switch {
	case f.copy != nil:
	case f.failure != nil:
		f.startCopy(f.failure, 0)
		f.copyFinal = true
	case f.request.Policy != image.PullNever && !time.Now().Before(f.retryAt):
		if silence := f.silence.of(f.pull.registry); silence >= silenceTimeout {
			f.startCopy(errors.New("the registry does not respond"), silence)
		}
	}
}

// startCopy takes the registry's silence, or 0 after its failure.
func (f *fallback) startCopy(cause error, silence time.Duration) {
	r := f.request
	r.copy = copyMode{active: true, digest: f.pull.resolved()}
	switch {
	case r.Policy == image.PullNever, errors.Is(cause, image.ErrRefused):
		r.copy.importedOnly = true // a registry's refusal holds for all that came from it
	case r.Policy == image.PullAlways:
		// The registry may have a newer image than any node. An import stands in only if the registry is out of reach.
		mayBeSlow := silence > 0 && silence < staleTimeout
		r.copy.siblingsOnly = true
		r.copy.orImported = !mayBeSlow && !errors.Is(cause, image.ErrRateLimited)
	}
	f.copy, f.copyCause = f.join(f.life, r, func() {}), cause
}

func (f *fallback) cancelCopy() {
	if f.copy != nil {
		f.copy.Cancel()
		f.copy = nil
	}
}

package agent

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/volume"
)

const (
	pullBase = time.Second
	// pullLimit keeps the wait short enough that pods start within seconds of
	// a registry's return; the jitter and the bound on parallel pulls protect it.
	pullLimit = 10 * time.Second
	// fullDiskLimit replaces pullLimit for an image that does not fit: each attempt downloads it anew.
	fullDiskLimit = 2 * time.Minute
	// Progress is reported at intervals that double, which stays within a pod's rate limit for events.
	firstProgress, maxProgress = 3 * time.Second, 2 * time.Minute
	// pullForget is after how long without another try a failure is forgotten.
	pullForget = time.Minute
	// sweepInterval is how often leftovers of images are looked for.
	sweepInterval = time.Hour
)

// imageStore is what the puller needs of the images.
type imageStore interface {
	Ensure(context.Context, image.Request) (*image.Image, error)
	ImportDir(context.Context) ([]*image.Image, error)
	Sweep(context.Context) error
	Prune(inUse func() ([]string, error)) (int, error)
	Reclaim(inUse func() ([]string, error)) (int, error)
}

// puller gets images in the background. The pods of a namespace that want the
// same one share a pull and its pauses after failures; it ends when none of them
// wants it any more.
type puller struct {
	images  imageStore
	objects volume.Objects
	inUse   func() ([]string, error) // layers that containers stand on
	queue   *pullQueue
	logger  hclog.Logger
	ctx     context.Context
	wg      sync.WaitGroup
	local   sync.Mutex // one look at the import directory at a time
	// leftovers has a token when there may be some to sweep.
	leftovers chan struct{}

	mu   sync.Mutex
	jobs map[string]*pullJob
}

func newPuller(ctx context.Context, images imageStore, objects volume.Objects, parallel int, logger hclog.Logger) *puller {
	return &puller{images: images, objects: objects, queue: newPullQueue(parallel), logger: logger, ctx: ctx, jobs: map[string]*pullJob{}, leftovers: make(chan struct{}, 1)}
}

// pullRequest says which image a pod wants. Two that are equal can share a pull.
type pullRequest struct {
	namespace string
	ref       string
	policy    image.PullPolicy
	secrets   []string                    // names of Secrets with credentials
	progress  func(received, total int64) // may be nil; must not block
}

func (r *pullRequest) key() string {
	return strings.Join(append([]string{r.namespace, r.ref, string(r.policy)}, r.secrets...), "\n")
}

// pull is an image on its way to one pod. Its result may be read once done is
// closed.
type pull struct {
	done     chan struct{}
	began    time.Time
	image    *image.Image
	err      error
	again    time.Time // no further try has a use before; after an error
	keys     error     // why credentials could not be read; the pull went on without them
	tell     func()
	progress func(received, total int64)
	drop     func() // says that the pod does not want it any more
}

// pullJob is what pulls for equal requests have in common.
type pullJob struct {
	wanted map[*pull]bool // empty: no attempt is under way
	cancel context.CancelFunc
	try    retry
	at     time.Time // of the next attempt at the soonest

	reported time.Time
	interval time.Duration // until the next report of progress
}

// start gets an image; tell is called when it has arrived or failed.
func (p *puller) start(r pullRequest, tell func()) *pull {
	t := &pull{done: make(chan struct{}), began: time.Now(), tell: tell, progress: r.progress}
	key := r.key()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgetLocked()
	j := p.jobs[key]
	if j == nil {
		j = &pullJob{wanted: map[*pull]bool{}, try: retry{base: pullBase, limit: pullLimit}, reported: time.Now(), interval: firstProgress}
		p.jobs[key] = j
	}
	t.drop = func() { p.drop(key, j, t) }
	j.wanted[t] = true
	if len(j.wanted) > 1 {
		return t
	}
	ctx, cancel := context.WithCancel(p.ctx)
	j.cancel = cancel
	r.progress = func(received, total int64) { p.report(j, received, total) }
	p.wg.Go(func() {
		defer cancel()
		result := pull{err: context.Canceled} // should what follows panic
		guard(p.logger, "image pull", func() { p.attempt(ctx, r, j.at, &result) })
		p.finish(key, j, &result)
	})
	return t
}

// report tells the pods of a job how far it is, if that is due.
func (p *puller) report(j *pullJob, received, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(j.reported) < j.interval || received <= 0 || received >= total {
		return
	}
	j.reported, j.interval = time.Now(), min(2*j.interval, maxProgress)
	for t := range j.wanted {
		if t.progress != nil {
			t.progress(received, total)
		}
	}
}

// forgetLocked forgets failures that nobody has asked about for a while.
func (p *puller) forgetLocked() {
	for key, j := range p.jobs {
		if len(j.wanted) == 0 && time.Since(j.at) > pullForget {
			delete(p.jobs, key)
		}
	}
}

// drop takes one pod from a job, and ends a job that has none left.
func (p *puller) drop(key string, j *pullJob, t *pull) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !j.wanted[t] {
		return
	}
	delete(j.wanted, t)
	if len(j.wanted) == 0 {
		j.cancel()
		delete(p.jobs, key) // a pod that comes now begins anew
	}
}

func (p *puller) finish(key string, j *pullJob, result *pull) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if result.err != nil {
		if j.try.limit = pullLimit; errors.Is(result.err, image.ErrNoSpace) {
			j.try.limit = fullDiskLimit
		}
		j.at = time.Now().Add(j.try.next())
	} else if p.jobs[key] == j {
		delete(p.jobs, key)
	}
	for t := range j.wanted {
		t.image, t.err, t.keys, t.again = result.image, result.err, result.keys, j.at
		close(t.done)
		t.tell()
	}
	clear(j.wanted)
}

func (p *puller) attempt(ctx context.Context, r pullRequest, at time.Time, result *pull) {
	if r.policy != image.PullAlways {
		p.importLocal()
	}
	if !pause(ctx, time.Until(at)) {
		result.err = ctx.Err()
		return
	}
	req := image.Request{Ref: r.ref, Policy: r.policy, Namespace: r.namespace, Progress: r.progress}
	if r.policy != image.PullNever && len(r.secrets) > 0 {
		req.Keys, result.keys = registryKeys(ctx, p.objects, r.namespace, r.secrets)
	}
	leave, err := p.queue.enter(ctx, r.namespace)
	if err != nil {
		result.err = err
		return
	}
	defer leave()
	result.image, result.err = p.images.Ensure(ctx, req)
	if errors.Is(result.err, image.ErrNoSpace) && p.reclaim() {
		result.image, result.err = p.images.Ensure(ctx, req)
	}
	if result.err != nil {
		kick(p.leftovers)
	}
}

// reclaim makes room on a full disk by removing pulled images that no container
// uses; otherwise they would keep other pods' images away. It reports whether there
// were any.
func (p *puller) reclaim() bool {
	p.local.Lock()
	defer p.local.Unlock()
	n, err := p.images.Reclaim(p.inUse)
	if err != nil {
		p.logger.Warn("unused images not removed from a full disk", "error", err)
	}
	if n > 0 {
		p.logger.Info("unused images removed: the disk is nearly full", "images", n)
	}
	return n > 0
}

// importLocal takes in the archives that an administrator has put in place.
func (p *puller) importLocal() {
	p.local.Lock()
	defer p.local.Unlock()
	images, err := p.images.ImportDir(p.ctx)
	if err != nil && p.ctx.Err() == nil {
		p.logger.Error("image archive refused", "error", err)
	}
	for _, img := range images {
		p.logger.Info("image imported", "image", img.Ref, "device nodes skipped", img.Devices)
	}
}

// sweep removes what refused and interrupted images have left on the disk.
func (p *puller) sweep(ctx context.Context) {
	if err := p.images.Sweep(ctx); err != nil && ctx.Err() == nil {
		p.logger.Warn("cannot clean up files of rejected or removed images, retrying later", "in", sweepInterval, "error", err)
	}
}

// prune removes layers that neither an image nor a container has.
func (p *puller) prune(context.Context) {
	if n, err := p.images.Prune(p.inUse); err != nil {
		p.logger.Warn("unused image layers not removed, retrying later", "in", sweepInterval, "error", err)
	} else if n > 0 {
		p.logger.Info("unused image layers removed", "layers", n)
	}
}

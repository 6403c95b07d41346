// Package imagepull pulls images for pods, with fair queuing across namespaces, and imports archives.
package imagepull

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/image/imagecopy"
	"github.com/shepherd-project/shepherd/api/base/backoff"
)

const (
	retryBase = time.Second
	// RetryLimit is the longest backoff. It lets pods start within seconds of a registry's return; the
	// jitter and the limit on parallel pulls protect the registry.
	RetryLimit = 10 * time.Second
	// fullDiskLimit replaces RetryLimit for an image that does not fit: each attempt downloads it again.
	fullDiskLimit = 2 * time.Minute
	// Progress is reported at intervals that double, which stays within a pod's rate limit for events.
	firstProgress, maxProgress = 3 * time.Second, 2 * time.Minute
	// failureTTL is how long a failure is remembered without another attempt.
	failureTTL = time.Minute
	// sweepInterval is how often leftovers of images are removed.
	sweepInterval = time.Hour
)

// Store holds the node's images; see image.Store.
type Store interface {
	Ensure(context.Context, image.Request) (*image.Image, error)
	ImportDir(context.Context) ([]*image.Image, error)
	Sweep(context.Context) error
	Prune(inUse func() ([]string, error)) (int, error)
}

// Config configures a Puller.
type Config struct {
	Store   Store
	Objects Secrets
	Copier  Copier // nil: images come only from registries
	// Parallel is how many pulls run at once.
	Parallel int
	// LayersInUse returns the layers of existing containers.
	LayersInUse func() ([]string, error)
	Logger      hclog.Logger
}

// Puller pulls images in the background. Pods of one namespace that want the same image share a
// pull and its backoff. A pull is canceled when no pod wants it. It is safe for concurrent use.
type Puller struct {
	cfg       Config
	logger    hclog.Logger
	queue     *queue
	copyQueue *queue // apart, because pulls that hang keep their slots
	silence   silenceTracker
	wg        sync.WaitGroup
	importMu  sync.Mutex    // serializes scans of the import directory
	leftovers chan struct{} // kicked when a failure may have left files

	mu   sync.Mutex
	jobs map[string]*job
}

// New returns a Puller.
func New(cfg Config) *Puller {
	return &Puller{cfg: cfg, logger: cfg.Logger.Named("image"), queue: newQueue(cfg.Parallel), copyQueue: newQueue(cfg.Parallel),
		leftovers: make(chan struct{}, 1), jobs: map[string]*job{}}
}

// Run scans the import directory once, and removes leftovers and unused layers until ctx ends.
func (p *Puller) Run(ctx context.Context) {
	g := loop.NewGroup(ctx, p.cfg.Logger)
	defer g.Wait()
	g.Go("images", func(ctx context.Context) { p.importDir(ctx); <-ctx.Done() })
	g.Every("image cleanup", sweepInterval, p.leftovers, p.sweep)
	g.Every("unused layers", sweepInterval, nil, p.prune)
}

// Wait returns when all pulls have ended. Call it after the last Start.
func (p *Puller) Wait() { p.wg.Wait() }

// Request says which image a pod wants. Two that are equal can share a pull.
type Request struct {
	Namespace string
	Ref       string
	Policy    image.PullPolicy
	Secrets   []string                    // names of Secrets with credentials
	Progress  func(received, total int64) // may be nil; must not block
	// Pod is the pod's name, and Workload is from the function of that name. Only copies use them.
	Pod, Workload string
	// Previous is the digest that the container has run before its restart, or "".
	Previous string

	copy copyMode
}

// copyMode makes a job copy the image from another node; see imagecopy.Request.
type copyMode struct {
	active, importedOnly, siblingsOnly, orImported, localOnly bool
	digest                                                    string
}

func (r *Request) key() string {
	key := strings.Join(append([]string{r.Namespace, r.Ref, string(r.Policy)}, r.Secrets...), "\n")
	if r.copy.active {
		key = fmt.Sprintln(key, r.Workload, r.Previous, r.copy)
	}
	return key
}

// Pull is one pod's pull in flight. Its result may be read once Done is closed.
type Pull struct {
	Done           chan struct{}
	Began          time.Time
	Image          *image.Image
	Err            error
	RetryAt        time.Time // after an error, when the backoff ends
	CredentialsErr error     // why credentials could not be read; the pull went on without them
	Cancel         func()    // withdraws the pod from the pull
	// Origin says where the image is from, unless that is its registry. Bypassed is the registry's failure, if it was asked.
	Bypassed error
	Origin   string

	onDone     func()
	progress   func(received, total int64)
	registry   string
	backingOff error         // the job's last failure, if the attempt first waits for its backoff
	resolved   func() string // the digest that the registry has named in this attempt, or ""
}

// job is the pull that equal requests share.
type job struct {
	waiters map[*Pull]bool // empty if no attempt is in flight
	cancel  context.CancelFunc
	retry   loop.Backoff
	at      time.Time // the earliest time of the next attempt
	err     error     // of the last attempt
	digest  string    // see Pull.resolved
	hold    hold      // only the attempt in flight uses it

	reported time.Time
	interval time.Duration // until the next report of progress
}

// join is Start for one job: a pull from the registry, or a copy.
func (p *Puller) join(life context.Context, r Request, notify func()) *Pull {
	t := &Pull{Done: make(chan struct{}), Began: time.Now(), onDone: notify, progress: r.Progress, registry: image.Registry(r.Ref)}
	key := r.key()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgetLocked()
	j := p.jobs[key]
	if j == nil {
		j = &job{waiters: map[*Pull]bool{}, retry: loop.Backoff{Base: retryBase, Limit: RetryLimit}, reported: time.Now(), interval: firstProgress}
		p.jobs[key] = j
	}
	t.Cancel = func() { p.drop(key, j, t) }
	t.resolved = func() string {
		p.mu.Lock()
		defer p.mu.Unlock()
		return j.digest
	}
	if time.Now().Before(j.at) {
		t.backingOff = j.err
	}
	j.waiters[t] = true
	if len(j.waiters) > 1 {
		return t
	}
	ctx, cancel := context.WithCancel(life)
	j.cancel, j.digest = cancel, ""
	r.Progress = func(received, total int64) { p.report(j, received, total) }
	p.wg.Go(func() {
		defer cancel()
		result := Pull{Err: context.Canceled} // in case of a panic
		loop.Guard(p.logger, "image pull", func() {
			if r.Policy != image.PullAlways || r.copy.active {
				p.importDir(life) // other pods need the imports too
			}
			p.attempt(ctx, r, j, &result)
		})
		p.finish(key, j, &result, r.copy.active)
	})
	return t
}

// report sends a job's progress to its pods, if that is due.
func (p *Puller) report(j *job, received, total int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(j.reported) < j.interval || received <= 0 || received >= total {
		return
	}
	j.reported, j.interval = time.Now(), backoff.Exponential{Base: firstProgress, Limit: maxProgress}.Next(j.interval)
	for t := range j.waiters {
		if t.progress != nil {
			t.progress(received, total)
		}
	}
}

// forgetLocked drops failures that are older than failureTTL.
func (p *Puller) forgetLocked() {
	for key, j := range p.jobs {
		if len(j.waiters) == 0 && time.Since(j.at) > failureTTL {
			delete(p.jobs, key)
		}
	}
}

// drop removes one pod from a job, and cancels a job that has none left.
func (p *Puller) drop(key string, j *job, t *Pull) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !j.waiters[t] {
		return
	}
	delete(j.waiters, t)
	if len(j.waiters) == 0 {
		j.cancel()
		delete(p.jobs, key) // the next pod starts a new job
	}
}

// finish ends an attempt. A copy follows a pull, so it has no backoff unless the disk is full.
func (p *Puller) finish(key string, j *job, result *Pull, isCopy bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if j.err = result.Err; j.err != nil && (!isCopy || errors.Is(j.err, image.ErrNoSpace)) {
		if j.retry.Limit = RetryLimit; errors.Is(result.Err, image.ErrNoSpace) {
			j.retry.Limit = fullDiskLimit
		}
		j.at = time.Now().Add(j.retry.Next())
	} else if p.jobs[key] == j {
		delete(p.jobs, key)
	}
	for t := range j.waiters {
		t.take(result)
		t.RetryAt = j.at
		close(t.Done)
		t.onDone()
	}
	clear(j.waiters)
}

func (p *Puller) attempt(ctx context.Context, r Request, j *job, result *Pull) {
	if !loop.Sleep(ctx, time.Until(j.at)) {
		result.Err = ctx.Err()
		return
	}
	req := image.Request{Ref: r.Ref, Policy: r.Policy, Namespace: r.Namespace, Progress: r.Progress}
	if r.Policy != image.PullNever && len(r.Secrets) > 0 {
		req.Keys, result.CredentialsErr = registryKeys(ctx, p.cfg.Objects, r.Namespace, r.Secrets)
	}
	queue, get := p.queue, func() { result.Image, result.Err = p.ensureUnlessHeld(ctx, req, j) }
	if mode := r.copy; mode.active {
		queue, get = p.copyQueue, func() {
			result.Image, result.Origin, result.Err = p.cfg.Copier.Copy(ctx, imagecopy.Request{
				Request: req, Pod: r.Pod, Workload: r.Workload, Previous: r.Previous, Digest: mode.digest,
				ImportedOnly: mode.importedOnly, SiblingsOnly: mode.siblingsOnly, OrImported: mode.orImported, LocalOnly: mode.localOnly,
			})
		}
	}
	release, err := queue.acquire(ctx, r.Namespace)
	if err != nil {
		result.Err = err
		return
	}
	defer release()
	get()
	if result.Err != nil {
		loop.Kick(p.leftovers)
	}
}

// ensure is Store.Ensure, and notes the registry's signs of life.
func (p *Puller) ensure(ctx context.Context, req image.Request, j *job) (*image.Image, error) {
	if req.Policy == image.PullNever {
		return p.cfg.Store.Ensure(ctx, req)
	}
	heard, end := p.silence.begin(image.Registry(req.Ref))
	defer end()
	report := req.Progress
	req.Progress = func(received, total int64) {
		report(received, total)
		if received < total {
			heard(0)
		} else {
			heard(flushTime)
		}
	}
	req.Responded = func(digest string) {
		heard(0)
		if digest != "" {
			p.mu.Lock()
			defer p.mu.Unlock()
			j.digest = digest
		}
	}
	return p.cfg.Store.Ensure(ctx, req)
}

// importDir imports the archives in the import directory.
func (p *Puller) importDir(ctx context.Context) {
	p.importMu.Lock()
	defer p.importMu.Unlock()
	images, err := p.cfg.Store.ImportDir(ctx)
	if err != nil && ctx.Err() == nil {
		p.logger.Error("image archive refused", "error", err)
	}
	for _, img := range images {
		p.logger.Info("image imported", "image", img.Ref, "device nodes skipped", img.Devices)
	}
}

// sweep removes what refused and interrupted images have left on the disk.
func (p *Puller) sweep(ctx context.Context) {
	if err := p.cfg.Store.Sweep(ctx); err != nil && ctx.Err() == nil {
		p.logger.Warn("cannot clean up files of rejected or removed images, retrying later", "in", sweepInterval, "error", err)
	}
}

// prune removes layers that neither an image nor a container has.
func (p *Puller) prune(context.Context) {
	if n, err := p.cfg.Store.Prune(p.cfg.LayersInUse); err != nil {
		p.logger.Warn("unused image layers not removed, retrying later", "in", sweepInterval, "error", err)
	} else if n > 0 {
		p.logger.Info("unused image layers removed", "layers", n)
	}
}

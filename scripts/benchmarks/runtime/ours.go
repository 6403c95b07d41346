package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

// ours is this project's runtime with one pod for each worker.
type ours struct {
	r      *runtime.Runtime
	rootfs string
	shims  []int // process IDs
	next   []int // attempts

	mu      sync.Mutex
	exited  map[string]int // the latest attempt that ended, by pod
	changed *sync.Cond
	quit    chan struct{}
	watched chan struct{}
}

func newOurs(dir, shim, root string, pods int) (*ours, error) {
	c := runtime.DefaultConfig()
	c.RunDir, c.DataDir = filepath.Join(dir, "run"), filepath.Join(dir, "data")
	c.CgroupRoot = "shepherd-" + filepath.Base(dir)
	var err error
	if c.ShimPath, err = filepath.Abs(shim); err != nil {
		return nil, err
	}
	o := &ours{next: make([]int, pods), exited: map[string]int{}, quit: make(chan struct{}), watched: make(chan struct{})}
	o.changed = sync.NewCond(&o.mu)
	if o.r, err = runtime.New(c); err != nil {
		return nil, err
	}
	ctx := context.Background()
	for i := range pods {
		if err := o.r.CreatePod(ctx, runtime.PodConfig{UID: pod(i), Namespace: "default", Name: pod(i)}); err != nil {
			return nil, errors.Join(err, o.r.Cleanup(ctx), o.r.Close())
		}
	}
	for _, p := range o.r.Pods(ctx) {
		o.shims = append(o.shims, p.PID)
	}
	o.rootfs = root
	go o.watch()
	return o, nil
}

func pod(worker int) string { return fmt.Sprintf("pod-%d", worker) }

func (o *ours) watch() {
	defer close(o.watched)
	for {
		select {
		case <-o.quit:
			return
		case <-o.r.Changed():
		}
		pods := o.r.Pods(context.Background())
		o.mu.Lock()
		for _, p := range pods {
			for _, c := range p.Containers {
				if c.State == runtime.Exited {
					o.exited[p.UID] = c.Attempt + 1
				}
			}
		}
		o.mu.Unlock()
		o.changed.Broadcast()
	}
}

func (o *ours) run(ctx context.Context, worker int) error {
	attempt := o.next[worker]
	o.next[worker]++
	c := runtime.ContainerConfig{Name: "a", Attempt: attempt, RootLayers: []string{o.rootfs}, Args: []string{"/true"}}
	if err := o.r.StartContainer(ctx, pod(worker), c); err != nil {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.exited[pod(worker)] <= attempt {
		o.changed.Wait()
	}
	return nil
}

// processor is this process, the shims, and all that they waited for.
func (o *ours) processor() (time.Duration, error) {
	var self syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &self); err != nil {
		return 0, err
	}
	sum := time.Duration(self.Utime.Nano() + self.Stime.Nano())
	const tick = time.Second / 100
	for _, pid := range o.shims {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			return 0, err
		}
		fields := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
		for _, f := range fields[11:15] { // own time, and that of children, each in user and kernel mode
			n, err := strconv.Atoi(f)
			if err != nil {
				return 0, err
			}
			sum += time.Duration(n) * tick
		}
	}
	return sum, nil
}

func (o *ours) close() error {
	close(o.quit)
	<-o.watched
	return errors.Join(o.r.Cleanup(context.Background()), o.r.Close())
}

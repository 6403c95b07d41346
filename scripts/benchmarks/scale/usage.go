package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"runtime/metrics"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

// cpu is the CPU time of the control plane so far. The run fails if a process has ended.
func (r *run) cpu() (sum time.Duration) {
	for _, d := range r.plane.Processes() {
		used, err := d.CPU()
		if err != nil {
			r.abort(fmt.Errorf("%s has ended: %w", d.Path, err))
		}
		sum += used
	}
	return sum
}

// memory is the control plane's RSS in bytes.
func (r *run) memory() (sum int) {
	for _, d := range r.plane.Processes() {
		if rss, err := d.Memory(); err == nil { // a killed leader has none
			sum += rss
		}
	}
	return sum
}

// settle waits until the control plane has worked off its backlog: until it uses less than
// half a core for a second, for three minutes at most.
func (r *run) settle(ctx context.Context) {
	for range 180 {
		if before := r.cpu(); !harness.Sleep(ctx, time.Second) || r.cpu()-before < time.Second/2 {
			return
		}
	}
	log.Printf("%s is still busy after 3 minutes, so its next figures are too high", r.plane)
}

// supervise shows progress and enforces the memory limit.
func (r *run) supervise() {
	own := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	for second := 1; harness.Sleep(r.ctx, time.Second); second++ {
		metrics.Read(own)
		plane, nodes := r.memory(), int(own[0].Value.Uint64()-own[1].Value.Uint64())
		if plane+nodes > r.memoryGiB<<30 {
			r.abort(fmt.Errorf("the control plane uses %d MB and the nodes %d MB, more than -memory %d GiB", plane/1e6, nodes/1e6, r.memoryGiB))
		}
		if second%15 == 0 {
			log.Printf("... %d nodes, %d pods started, RSS %d MB", r.nodes.Load(), r.started.Load(), plane/1e6)
			if err := r.lastFailure.Swap(nil); err != nil {
				log.Printf("... last failed request: %v", *err)
			}
		}
	}
}

// profiled runs a phase. With -profiles it saves the leader's CPU profile of the first 10 s, and
// its heap profile from the end.
func (r *run) profiled(ctx context.Context, phase string, do func(context.Context) error) error {
	s, ok := r.plane.(*shepherd)
	if !ok || r.profiles == "" {
		return do(ctx)
	}
	save := func(kind, path string) error {
		data, err := s.Servers[s.leader].Client.CoreV1().RESTClient().Get().RequestURI("/debug/pprof/" + path).DoRaw(ctx)
		if err := errors.Join(err, os.MkdirAll(r.profiles, 0o755)); err != nil {
			return fmt.Errorf("%s profile: %w", kind, err)
		}
		return os.WriteFile(filepath.Join(r.profiles, fmt.Sprintf("%d-%s.%s", r.size, phase, kind)), data, 0o644)
	}
	saved := make(chan error)
	go func() { saved <- save("cpu", "profile?seconds=10") }()
	return errors.Join(do(ctx), <-saved, save("heap", "heap"))
}

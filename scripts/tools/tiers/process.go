package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// silence is how long no test of a tier may begin, end or say anything before those
// that run are ended: many times what any test needs on a slow and busy machine.
const silence = 10 * time.Minute

// rareGC trades memory for CPU time. Servers that tests start run without it, as they are shipped.
const rareGC = "GOGC=400"

// compile has packages compiled once, before several tiers need them.
func compile(ctx context.Context, packages []string, what variant, w io.Writer) error {
	args := []string{"list", "-export", "-test"}
	if what.race {
		args = append(args, "-race")
	}
	env := slices.Concat(os.Environ(), what.env(), []string{rareGC})
	if len(packages) == 0 {
		return nil
	}
	args = append(args, packages...)
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Env, cmd.Stderr = env, w
	fmt.Fprintf(w, "compiling %s; cached packages are skipped\n", what)
	if err := startSession(cmd, what != variant{}, w); err != nil {
		return fmt.Errorf("compile %s: %w", what, err)
	}
	start, done := time.Now(), make(chan struct{})
	var ticking sync.WaitGroup
	ticking.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(15 * time.Second):
				fmt.Fprintf(w, "still compiling %s, for %.0f s\n", what, time.Since(start).Seconds())
			}
		}
	})
	err := cmd.Wait()
	close(done)
	ticking.Wait()
	if err != nil {
		return fmt.Errorf("compile %s: %w", what, err)
	}
	fmt.Fprintf(w, "compiled %s in %.0f s\n", what, time.Since(start).Seconds())
	return nil
}

// execute runs one command of the tier, and returns the CPU time of its processes.
func (t tier) execute(ctx context.Context, command []string, events *reader, w io.Writer) (time.Duration, error) {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stderr = w
	cmd.Env = append(os.Environ(), t.variant().env()...)
	if t.lane == computing {
		cmd.Env = append(cmd.Env, rareGC)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return 0, err
	}
	if err := startSession(cmd, t.lane == computing, w); err != nil {
		return 0, err
	}
	patience := silence
	if t.lane == computing { // it may compile a lot before it says anything, on a small part of a core
		patience *= 3
	}
	if slices.Contains(t.tags(), "soak") { // some of these measure for an hour
		patience = 2 * time.Hour
	}
	heard := &listener{Reader: out, patience: patience, quiet: func(times int) {
		fmt.Fprintf(w, "tier %s: no progress for %v: stopping its tests\n", t.name, patience)
		if times == 1 && askTests(cmd.Process.Pid) > 0 {
			return // the tier goes on without them
		}
		if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); err != nil {
			fmt.Fprintf(w, "end tier %s: %v\n", t.name, err)
		}
	}}
	if err := events.read(heard); err != nil {
		return 0, errors.Join(err, cmd.Cancel(), cmd.Wait())
	}
	err = cmd.Wait()
	return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), err
}

// startSession starts a command in a session of its own, which ends with its context.
func startSession(cmd *exec.Cmd, lowPriority bool, w io.Writer) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := yield(cmd.Process.Pid, lowPriority); err != nil {
		fmt.Fprintf(w, "%s takes CPU time from the other tiers: %v\n", cmd, err)
	}
	return nil
}

// niceness lets the servers of other tiers go first, and keeps tests that compute
// from starving where the machine has other work, too.
const niceness = 5

// yield gives a session the priority of this program, or a lower one: by sched(7), the nice
// value of a process counts only within its session where the kernel groups them.
func yield(session int, lowPriority bool) error {
	priority, err := syscall.Getpriority(syscall.PRIO_PROCESS, 0)
	if err != nil {
		return err
	}
	nice := 20 - priority // Linux returns no negative number
	if lowPriority {
		nice = max(nice, niceness)
	}
	if nice <= 0 {
		return nil
	}
	if err := syscall.Setpriority(syscall.PRIO_PGRP, session, nice); err != nil {
		return err
	}
	err = os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", session), []byte(strconv.Itoa(nice)), 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// printer lets several tiers print, each write whole.
type printer struct {
	mu sync.Mutex
	to io.Writer
}

func (p *printer) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.to.Write(b)
}

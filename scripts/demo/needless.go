package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"runtime"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

const (
	// blipTime is how long a cable is out in a blip, and blipPause lets both systems recover from it.
	blipTime, blipPause = 400 * time.Millisecond, 5 * time.Second
	lossPercent         = 10
	loopsPerCore        = 64
	// faultTimePerCut makes the lasting faults as thorough as the rest: a minute for 20 cuts.
	faultTimePerCut = 3 * time.Second
)

// countNeedlessFailovers puts Shepherd and keepalived through the same faults at the same time.
func (d *demo) countNeedlessFailovers(ctx context.Context) error {
	lasting := time.Duration(d.cuts) * faultTimePerCut
	for _, fault := range []struct {
		name   string
		inject func() error
	}{
		{fmt.Sprintf("%d blips of %v", d.cuts, blipTime), func() error { return d.blip(ctx) }},
		{fmt.Sprintf("%d%% loss for %v", lossPercent, lasting), func() error { return d.losePackets(ctx, lasting) }},
		{fmt.Sprintf("%d busy loops a core for %v", loopsPerCore, lasting), func() error { return burn(ctx, lasting) }},
	} {
		before, err := d.countFailovers(ctx)
		if err != nil {
			return err
		}
		if err := fault.inject(); err != nil {
			return fmt.Errorf("%s: %w", fault.name, err)
		}
		after, err := d.countFailovers(ctx)
		if err != nil {
			return err
		}
		text := fmt.Sprintf("%d verdicts, %d moves", after.verdicts-before.verdicts, after.moves-before.moves)
		for i, count := range after.takeovers {
			text += fmt.Sprintf("; keepalived %s: %d moves", vrrpInstances[i].name, count-before.takeovers[i])
		}
		d.results.add(fault.name, "%s", text)
	}
	return nil
}

// blip briefly pulls the cable of the VIP's owner, once for each cut.
func (d *demo) blip(ctx context.Context) error {
	for range d.cuts {
		owner, err := d.holder(ctx)
		if err != nil {
			return err
		}
		if err := errors.Join(
			d.eachCable(owner, (*machines.Machine).Unplug), wait(ctx, blipTime),
			d.eachCable(owner, (*machines.Machine).Plug), wait(ctx, blipPause),
		); err != nil {
			return err
		}
		if err := d.awaitCalm(ctx); err != nil {
			return err
		}
	}
	return nil
}

// losePackets makes each machine but the desk drop some of what it receives.
func (d *demo) losePackets(ctx context.Context, duration time.Duration) error {
	var lossy []*machines.Machine
	for _, w := range d.workers {
		lossy = append(lossy, w.Machine)
	}
	for _, r := range d.routers {
		lossy = append(lossy, r.Machine)
	}
	for _, m := range lossy {
		if err := m.Lose(lossPercent); err != nil {
			return err
		}
	}
	err := wait(ctx, duration)
	for _, m := range lossy {
		err = errors.Join(err, m.Unfilter())
	}
	return err
}

func burn(ctx context.Context, duration time.Duration) error {
	loops, err := daemons.Burn(loopsPerCore * runtime.NumCPU())
	if err == nil {
		err = wait(ctx, duration)
	}
	return errors.Join(err, daemons.KillAll(loops))
}

// awaitCalm waits until no node has a verdict, and keepalived's VIPs are back.
func (d *demo) awaitCalm(ctx context.Context) error {
	for _, w := range d.workers {
		if err := until(ctx, time.Minute, "the return of "+w.Name, func(ctx context.Context) (bool, error) {
			verdict, err := d.verdict(ctx, w)
			return err == nil && verdict == wire.Reachable, err
		}); err != nil {
			return err
		}
	}
	return errors.Join(d.allServersHealthy(ctx), d.awaitFirstRouter(ctx))
}

// failovers are the counts since the start.
type failovers struct {
	verdicts, moves int
	takeovers       []int // for each of vrrpInstances
}

// countFailovers first waits for the late effects of a fault.
func (d *demo) countFailovers(ctx context.Context) (f failovers, err error) {
	if err := errors.Join(wait(ctx, calm), d.awaitCalm(ctx)); err != nil {
		return f, err
	}
	events, err := d.client.CoreV1().Events("").List(ctx, metav1.ListOptions{FieldSelector: "reason=NodeUnreachable"})
	if err != nil {
		return f, err
	}
	for _, event := range events.Items {
		f.verdicts += max(int(event.Count), 1)
	}
	vip, err := url.Parse(d.front.balancer)
	if err != nil {
		return f, err
	}
	for _, w := range d.workers {
		f.moves += strings.Count(w.Daemon.Output(), "VIP acquired: address="+vip.Host+" ")
	}
	missesCuts := f.verdicts < d.cuts || f.moves < d.cuts
	if len(d.routers) > 0 {
		for _, v := range vrrpInstances {
			f.takeovers = append(f.takeovers, d.takeovers(v))
			missesCuts = missesCuts || d.takeovers(v) < d.cuts
		}
	}
	if missesCuts {
		return f, fmt.Errorf("the counts %+v miss some of the %d cuts, so they would miss needless failovers too", f, d.cuts)
	}
	return f, nil
}

package main

import (
	"context"
	"fmt"
	"regexp"
)

// unplugWorker runs the drill that a user would. The drill fails if requests still fail after its limit,
// or when the worker returns.
func (d *demo) unplugWorker(ctx context.Context) error {
	victim, err := d.holder(ctx)
	if err != nil {
		return err
	}
	out, err := d.settledDrill(ctx, "--fault", "unplug", "--node", victim.Name, "--fault-duration", "7s", "--before", "500ms",
		"--probe", d.front.balancer, "--report", d.report)
	if err != nil {
		return err
	}
	show(out)
	for _, row := range [][2]string{
		{"worker unplugged: requests to its VIP", `(?m)^probe 1 +\S+ (.*)`},
		{"the verdict on the node", `(?m)^node verdict +(.*)`},
		{"its replicas", `(?m)^replicas +.*; (.*)`},
	} {
		m := regexp.MustCompile(row[1]).FindStringSubmatch(out)
		if m == nil {
			return fmt.Errorf("the drill did not say: %s", row[0])
		}
		d.results.add(row[0], "%s", m[1])
	}
	d.results.add("the drill's report, with its timeline", "%s", d.report)
	return nil
}

// Command demo shows a Shepherd cluster on five machines that are namespaces of
// this one: it runs an application, loses its leader, loses all servers at
// once, has a worker unplugged, loses one with a database on it, and proves each time that nothing was lost.
//
// It needs root and what scripts/demo.sh has built. It leaves only the drill's report behind,
// also when it is interrupted.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

func main() {
	bin := flag.String("bin", "bin", "directory with shepherd, sheepctl and shepherd-shim")
	image := flag.String("image", "dist/web.tar", "archive of the demo's image")
	manifest := flag.String("manifest", "scripts/demo/web.yaml", "manifest to apply")
	kubectl := flag.String("kubectl", "", "a kubectl to use beside sheepctl, if there is one")
	report := flag.String("report", "dist/drill.html", "where to leave the drill's report")
	kills := flag.Int("kills", 0, "measure instead: kill the leader this often")
	cuts := flag.Int("cuts", 0, "measure instead: pull the cable of a machine with both roles this often")
	traefik := flag.String("traefik", "", "a Traefik program to measure with -cuts, if there is one")
	keepalived := flag.String("keepalived", "", "a keepalived program to measure with -cuts, if there is one")
	flag.Parse()
	if min(*kills, *cuts) < 0 || min(*kills, *cuts) > 0 {
		fmt.Fprintln(os.Stderr, "give a positive number for either -kills or -cuts")
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := run(ctx, &demo{bin: *bin, image: *image, manifest: *manifest, kubectl: *kubectl, report: *report,
		kills: *kills, cuts: *cuts, traefik: *traefik, keepalived: *keepalived})
	switch {
	case ctx.Err() != nil:
		fmt.Fprintln(os.Stderr, "\ninterrupted; everything was removed")
		os.Exit(130)
	case err != nil:
		fmt.Fprintln(os.Stderr, "\nthe demo failed:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, d *demo) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute+time.Duration(d.kills)*30*time.Second+time.Duration(d.cuts)*3*time.Minute)
	defer cancel()
	if d.dir, err = os.MkdirTemp("", "shepherd-demo-"); err != nil {
		return err
	}
	// On a machine, relative paths begin at its root.
	for _, path := range []*string{&d.bin, &d.image, &d.manifest, &d.kubectl, &d.traefik, &d.keepalived, &d.report} {
		if *path == "" {
			continue
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return errors.Join(err, os.RemoveAll(d.dir))
		}
	}
	defer func() {
		if err != nil {
			d.printLogs()
		}
		err = errors.Join(err, d.close())
	}()
	steps := d.steps()
	if d.kills > 0 {
		steps = d.measurements()
	} else if d.cuts > 0 {
		steps = d.cutSteps()
	}
	for _, step := range steps {
		fmt.Printf("\n== %s\n", step.title)
		if err := step.do(ctx); err != nil {
			return fmt.Errorf("%s: %w", step.title, err)
		}
	}
	d.results.print()
	return nil
}

type step struct {
	title string
	do    func(context.Context) error
}

func (d *demo) steps() []step {
	return []step{
		{"Three servers on three machines", d.startServers},
		{"Two workers", d.startWorkers},
		{"Apply a Deployment of 6 and a Service", d.apply},
		{"Call every pod from the other worker, over HTTP", d.callEveryPod},
		{"Expose it, and call it by DNS name, node port and load balancer IP", d.useServices},
		{"Release a build that is ready, and fails its visitors", d.releaseBadBuild},
		{"Kill the leader while six writers write and two clients call", d.killLeader},
		{"Use the cluster while the server that the kubeconfig names is dead", d.useWithoutServer},
		{"Start it again", d.restartServer},
		{"Kill all three servers at once", d.killAllServers},
		{"Unplug the worker that has the load balancer VIP, and let it return", d.unplugWorker},
		{"Partition the worker that has the load balancer VIP and a database", d.cutOffWorker},
	}
}

// results is the table at the end.
type results [][2]string

func (r *results) add(what, format string, args ...any) {
	value := fmt.Sprintf(format, args...)
	*r = append(*r, [2]string{what, value})
	fmt.Printf("   %s: %s\n", what, value)
}

func (r results) print() {
	fmt.Println("\n== Measured")
	for _, row := range r {
		fmt.Printf("%-62s %s\n", row[0], row[1])
	}
}

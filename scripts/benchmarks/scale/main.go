// Command scale grows a cluster of simulated nodes and measures at each size what a change
// costs, on Shepherd and on Kubernetes. Everything runs on loopback.
// cmd/docs/sizing.md has the method and the results.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"runtime/debug"
	"strconv"
	"strings"
	"syscall"
	"time"
)

type options struct {
	bin, kubernetes, picture, profiles string
	sizes                              []int
	peerMax, samples, kills, memoryGiB int
	idle, limit                        time.Duration
	full                               bool
}

func main() {
	o := options{sizes: []int{1000, 10000, 50000}}
	flag.StringVar(&o.bin, "bin", "bin/shepherd", "Shepherd's daemon; empty leaves Shepherd out")
	flag.StringVar(&o.kubernetes, "kubernetes", "", "`directory` with etcd, kube-apiserver, kube-controller-manager and kube-scheduler; empty leaves Kubernetes out")
	flag.StringVar(&o.picture, "picture", "", "write the plot of latency against size to this SVG `file`")
	flag.StringVar(&o.profiles, "profiles", "", "write the leader's CPU and heap profiles to this `directory`")
	flag.Func("pods", "cluster `sizes` in ascending order (default 1000,10000,50000)", func(text string) (err error) {
		o.sizes, err = parseSizes(text)
		return err
	})
	flag.IntVar(&o.peerMax, "kubernetes-pods", 10000, "largest size for Kubernetes")
	flag.IntVar(&o.samples, "samples", 11, "changes of each kind at each size")
	flag.IntVar(&o.kills, "kills", 5, "leader kills in the empty cluster, at 10,000 pods and at the last size")
	flag.IntVar(&o.memoryGiB, "memory", 14, "stop when the control plane and this program together use this many `GiB`")
	flag.DurationVar(&o.idle, "idle", 20*time.Second, "how long idle CPU is measured")
	flag.DurationVar(&o.limit, "limit", 15*time.Minute, "timeout for one size")
	flag.BoolVar(&o.full, "full", false, "from the start, not only at the end, nodes also watch Nodes, Services, EndpointSlices, NetworkPolicies and volumes, write events and checkpoints, and hold streams")
	flag.Parse()
	log.SetFlags(log.Ltime)
	debug.SetGCPercent(200) // the nodes take their CPU time from the control plane
	if err := compare(o); err != nil {
		log.Fatal("scale: ", err)
	}
}

func parseSizes(text string) (sizes []int, err error) {
	last := 0
	for word := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(word))
		if err != nil || n <= last || n%podsPerNode != 0 {
			return nil, fmt.Errorf("%q is not a multiple of %d above %d", word, podsPerNode, last)
		}
		sizes, last = append(sizes, n), n
	}
	return sizes, nil
}

// compare reports what was measured, also after a failure.
func compare(o options) error {
	switch {
	case flag.NArg() > 0:
		return fmt.Errorf("unexpected argument %q; see -help", flag.Arg(0))
	case o.samples < 1 || o.idle <= 0 || o.limit <= 0 || o.memoryGiB < 1 || o.kills < 0:
		return errors.New("-samples, -idle, -limit and -memory must be positive, and -kills must not be negative")
	case o.full && o.kubernetes != "":
		return errors.New("-full is Shepherd's agent protocol: add -kubernetes ''")
	case o.bin == "" && o.kubernetes == "":
		return errors.New("nothing to measure: give -bin or -kubernetes")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ours, theirs := results{}, results{}
	var err error
	if o.kubernetes != "" {
		err = measure(ctx, o, &kube{bin: o.kubernetes, nodes: nodesFor(o.peerMax)}, o.peerMax, theirs)
	}
	if o.bin != "" && ctx.Err() == nil {
		err = errors.Join(err, measure(ctx, o, &shepherd{bin: o.bin}, o.sizes[len(o.sizes)-1], ours))
	}
	fmt.Print(report(ours, theirs))
	if o.picture != "" && ours[o.sizes[len(o.sizes)-1]][mGuarded] > 0 {
		err = errors.Join(err, os.WriteFile(o.picture, []byte(picture(ours, theirs)), 0o644))
	}
	return err
}

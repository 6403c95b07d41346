// Command failover measures how long a cluster takes no writes when it loses
// its leader: real servers, the leader killed, stopped, cut off or its disk
// hung again and again while writers go on through every server. It keeps
// every sample, tells the story of slow rounds from the servers' logs, and
// fails if an acknowledged write is lost or doubled. Command disks has the
// comparison with etcd.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/stats"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const (
	label      = "failover"
	perServer  = 2 // writers that always go through the same server
	before     = 500 * time.Millisecond
	writeBound = 15 * time.Second
)

// bench is one run. It is used by one goroutine, but for the acknowledgements.
type bench struct {
	bin, dir, samples         string
	picture, crds             string
	fault                     harness.Fault
	size, burners             int
	slow, after, settle, pace time.Duration
	extra                     []string

	site    *harness.Site
	cluster harness.Cluster
	burning []*daemons.Daemon

	mu    sync.Mutex
	acks  []ack
	acked map[string]bool
}

// sample is what one loss of the leader cost, in milliseconds.
type sample struct {
	Round       int    `json:"round"`
	Leader      string `json:"leader"`
	Gap         int64  `json:"gapMs"`         // without an acknowledgement
	Began       int64  `json:"beganMs"`       // that time, after the fault
	Elected     int64  `json:"electedMs"`     // from the fault to a leader with its state complete, -1 if not seen
	Controllers int64  `json:"controllersMs"` // and to the first complete reconcile of all its controllers
	Stood       int64  `json:"stoodMs"`       // this program itself, at most
}

func main() {
	b := &bench{acked: map[string]bool{}}
	flag.StringVar(&b.bin, "bin", "bin/shepherd", "path of the shepherd binary")
	times := flag.Int("n", 30, "number of leader failures")
	flag.StringVar((*string)(&b.fault), "fault", "kill",
		"kill (SIGKILL), stop (SIGSTOP), cut (packets dropped) or freeze (its file system); all but the first two need root")
	flag.StringVar(&b.dir, "dir", "", "where the servers keep their data and logs (default: a temporary directory)")
	flag.StringVar(&b.samples, "samples", "", "file to append the samples to, as lines of JSON")
	flag.StringVar(&b.picture, "picture", "", "file for a picture of the samples (SVG)")
	flag.StringVar(&b.crds, "crds", "", "directory of manifests whose CRDs are installed first")
	flag.IntVar(&b.size, "servers", 3, "how many servers")
	flag.IntVar(&b.burners, "burn", 0, "number of busy-loop processes that compete for CPU")
	flag.DurationVar(&b.slow, "slow", 150*time.Millisecond, "print the logs of a round that takes longer than this")
	flag.DurationVar(&b.after, "after", 2500*time.Millisecond, "how long writers continue after the fault")
	flag.DurationVar(&b.settle, "settle", time.Second, "settling time of a healthy cluster before the next fault")
	flag.DurationVar(&b.pace, "pace", 10*time.Millisecond, "how long a writer waits after an acknowledgement; 0 keeps two cores busy with writing alone")
	flag.Parse()
	b.extra = flag.Args() // the daemons' own
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if err := b.run(ctx, *times); err != nil {
		fmt.Fprintln(os.Stderr, "failover:", err)
		os.Exit(1)
	}
}

func (b *bench) run(ctx context.Context, times int) (err error) {
	if !slices.Contains([]harness.Fault{harness.Kill, harness.Stop, harness.Cut, harness.Freeze}, b.fault) {
		return fmt.Errorf("unknown fault %q", b.fault)
	}
	// A machine of its own, under -fault cut, has a working directory of its own.
	if b.bin, err = filepath.Abs(b.bin); err != nil {
		return err
	}
	if b.dir == "" {
		if b.dir, err = os.MkdirTemp("", "failover-"); err != nil {
			return err
		}
		defer os.RemoveAll(b.dir)
	}
	b.site = harness.NewSite(b.dir, b.size)
	defer func() { err = errors.Join(err, daemons.KillAll(b.burning), b.site.Close(b.cluster.Processes())) }()
	if err := b.start(ctx); err != nil {
		return err
	}
	if err := b.installCRDs(ctx); err != nil {
		return err
	}
	if b.burning, err = daemons.Burn(b.burners); err != nil {
		return err
	}
	var samples []sample
	for i := range times {
		s, err := b.lose(ctx, i)
		if err != nil {
			return errors.Join(fmt.Errorf("time %d: %w", i+1, err), b.tell(time.Now(), -20_000, 0))
		}
		fmt.Printf("%3d: %s lost, gap %d ms from %d ms on, elected after %d ms, controllers after %d ms (this program itself stalled for %d ms at most)\n",
			i+1, s.Leader, s.Gap, s.Began, s.Elected, s.Controllers, s.Stood)
		if err := b.keep(s); err != nil {
			return err
		}
		samples = append(samples, s)
	}
	fmt.Printf("%s of the leader of %d with %d burners, %d times, %d writes acknowledged; p50 / p90 / max in ms:\n", b.fault, b.size, b.burners, times, len(b.acked))
	summarise("without an acknowledgement", samples, func(s sample) int64 { return s.Gap })
	summarise("until a leader was elected", samples, func(s sample) int64 { return s.Elected })
	summarise("until its controllers had reconciled once", samples, func(s sample) int64 { return s.Controllers })
	return errors.Join(b.check(ctx), b.draw(samples))
}

// start gives the servers machines or disks of their own, if the fault needs that.
func (b *bench) start(ctx context.Context) (err error) {
	switch b.fault {
	case harness.Cut:
		err = b.site.Separate()
	case harness.Freeze:
		err = b.site.MountDisks()
	}
	if err != nil {
		return err
	}
	b.cluster.ChangeClient = b.site.DialFromDesk
	return b.cluster.StartAt(ctx, b.site, b.bin, b.extra...)
}

// draw writes the picture, if one is wanted.
func (b *bench) draw(samples []sample) error {
	if b.picture == "" {
		return nil
	}
	var gaps []int64
	for _, s := range samples {
		gaps = append(gaps, s.Gap)
	}
	title := fmt.Sprintf("Time without an acknowledged write after a %s of the leader, %d times", b.fault, len(samples))
	return os.WriteFile(b.picture, []byte(draw(title, gaps)), 0o644)
}

// summarise leaves out what was not seen, and says how often.
func summarise(what string, samples []sample, of func(sample) int64) {
	var all []int64
	for _, s := range samples {
		if of(s) >= 0 {
			all = append(all, of(s))
		}
	}
	if len(all) == 0 {
		fmt.Printf("  %-42s never seen\n", what)
		return
	}
	fmt.Printf("  %-42s %d / %d / %d  (n=%d)\n", what, stats.Median(all), stats.Percentile(all, 90), slices.Max(all), len(all))
}

// keep appends the sample to the file for them.
func (b *bench) keep(s sample) error {
	if b.samples == "" {
		return nil
	}
	f, err := os.OpenFile(b.samples, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(s), f.Close())
}

// watchMachine finds out for how long an idle process gets no time to run: what
// no server can be quicker than. The function that it returns ends it.
func watchMachine() func() time.Duration {
	stop, longest := make(chan struct{}), make(chan time.Duration)
	go func() {
		tick := time.NewTicker(5 * time.Millisecond)
		defer tick.Stop()
		last, most := time.Now(), time.Duration(0)
		for {
			select {
			case <-tick.C:
				now := time.Now()
				last, most = now, max(most, now.Sub(last)-5*time.Millisecond)
			case <-stop:
				longest <- most
				return
			}
		}
	}()
	return func() time.Duration {
		close(stop)
		return <-longest
	}
}

// check reads back through every server.
func (b *bench) check(ctx context.Context) error {
	if _, _, err := b.cluster.AwaitHealthy(ctx); err != nil {
		return err
	}
	var lost []string
	for _, s := range b.cluster.Servers {
		found, err := written(ctx, s)
		if err != nil {
			return err
		}
		for name := range b.acked {
			if !found[name] {
				lost = append(lost, filepath.Join(s.Name, name))
			}
		}
	}
	if len(lost) > 0 {
		return fmt.Errorf("%d acknowledged writes are lost: %s", len(lost), strings.Join(lost, " "))
	}
	fmt.Println("no acknowledged write is lost on any server")
	return nil
}

// written returns the names of what the writers wrote, as one server lists them.
func written(ctx context.Context, s *harness.Server) (map[string]bool, error) {
	list, err := s.Client.CoreV1().ConfigMaps("default").List(ctx, metav1.ListOptions{LabelSelector: label})
	if err != nil {
		return nil, err
	}
	found := map[string]bool{}
	for _, m := range list.Items {
		found[m.Name] = true
	}
	return found, nil
}

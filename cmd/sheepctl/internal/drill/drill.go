// Package drill causes a fault in a cluster under load and checks what
// happened. A drill passes on evidence only: what could not be observed is a failure.
//
// perform.go has the steps of a round. To add a verdict, record its evidence in Report and
// judge it in report.go. The servers' half is cluster/server/internal/fault.
package drill

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/rand"
	batchv1client "k8s.io/client-go/kubernetes/typed/batch/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/failover"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

const (
	requestTimeout = 30 * time.Second
	// retryTime is how long a failing step is repeated.
	retryTime = 10 * time.Second
	// electionTime is how long busy servers, which widen their timeouts, may need to replace a silent leader.
	electionTime = 30 * time.Second
)

// run is the state of one round.
type run struct {
	Config
	id       string
	round    int
	start    time.Time
	leader   string // at the start
	replicas []replica
	voters   []string                     // at the start, also those without a replica
	api      corev1client.CoreV1Interface // any server that can serve
	batch    batchv1client.BatchV1Interface
	owners   []metav1.OwnerReference // of all writes

	hasConfigMaps, hasJobs bool // to clean up

	slowdown   time.Duration // added to the writers' Interval in a long fault
	chosenNode bool          // Node was not named by the user

	// Only for the loss of a machine.
	server      string // on the victim's machine
	onVictim    bool   // sheepctl runs there
	connections connections
	nodeList    []corev1.Node // from before the fault

	external bool      // Fault.Inject makes the fault, not the leader
	asked    time.Time // for the fault
	faultEnd time.Time // zero unless the fault heals by itself

	phase     atomic.Value // a string
	recorder  recorder
	journal   journal
	register  register
	workloads *workloads
	watchers  []*watcher
	probes    []*Probe
	targets   []*Target
}

type clients struct {
	api   corev1client.CoreV1Interface
	batch batchv1client.BatchV1Interface
}

func newClients(config *rest.Config) (c clients, err error) {
	shared, err := rest.HTTPClientFor(config)
	if err == nil {
		c.api, err = corev1client.NewForConfigAndClient(config, shared)
	}
	if err == nil {
		c.batch, err = batchv1client.NewForConfigAndClient(config, shared)
	}
	return c, err
}

// replica is a client of one server alone.
type replica struct {
	name, address string
	clients
}

func runRound(ctx context.Context, cfg Config, round int) (*Report, error) {
	r := &run{Config: cfg, id: rand.String(6), round: round, start: time.Now()}
	r.Cluster.Pinned, r.recorder.timeline.Start = false, r.start
	r.phase.Store("checking the cluster")
	defer r.publish()()
	if err := r.connect(ctx); err != nil {
		if ctx.Err() != nil {
			return nil, errInterrupted
		}
		return nil, refusal(err)
	}
	report, err := r.perform(ctx)
	if ctx.Err() != nil {
		report, err = nil, errInterrupted
		if time.Now().Before(r.faultEnd) {
			err = fmt.Errorf("%w; the fault ends by itself in %v", err, time.Until(r.faultEnd).Round(time.Second))
		}
	}
	r.phase.Store("cleaning up")
	err = errors.Join(err, r.removeCanaries(context.WithoutCancel(ctx)), r.cleanUp(context.WithoutCancel(ctx)))
	if report != nil && report.Outage == "" {
		r.readFindings(ctx, report)
		if report.failoverWasSlow() {
			r.measureDisks(ctx, report)
		}
	}
	return report, err
}

// enter announces a phase.
func (r *run) enter(phase string) {
	r.phase.Store(phase)
	fmt.Fprintln(r.Progress, phase)
}

// publish feeds Observe until stop has returned.
func (r *run) publish() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var publisher sync.WaitGroup
	publisher.Go(func() {
		for more := r.Observe != nil; more; backoff.Sleep(ctx, pollInterval) {
			more = ctx.Err() == nil
			r.Observe(Snapshot{r.round, r.Rounds, r.phase.Load().(string), r.recorder.snapshot()})
		}
	})
	return func() { cancel(); publisher.Wait() }
}

var (
	errRefused     = errors.New("the drill was refused before the fault")
	errInterrupted = errors.New("the drill was interrupted: there is no verdict")
)

// refusal does not wrap its cause: kubectl would print an API error without our context.
func refusal(cause error) error { return fmt.Errorf("%w: %v", errRefused, cause) }

// refusalUnderLoad is for a check that had passed before the clients started.
func refusalUnderLoad(cause error) error {
	return refusal(fmt.Errorf("%v; or raise --interval, if a slow server does not keep up with the drill's load", cause))
}

// connect checks the cluster and makes the clients.
func (r *run) connect(ctx context.Context) error {
	status, err := r.admitted(ctx)
	if err != nil {
		return err
	}
	if err := r.dial(status); err != nil {
		return err
	}
	if err := r.preflight(ctx, status); err != nil {
		return err
	}
	for _, target := range r.Probes {
		probe, err := newProbe(ctx, target)
		if err != nil {
			return err
		}
		r.probes = append(r.probes, probe)
	}
	if err := r.findTargets(ctx); err != nil {
		return err
	}
	fmt.Fprintf(r.Progress, "%d writers through %d servers; %s leads in term %d\n", writersPerServer*len(r.replicas), len(r.replicas), status.Leader, status.Term)
	return nil
}

// dial makes the clients of the healthy servers.
func (r *run) dial(status *survey.Result) error {
	if r.losesMachine() {
		r.Cluster.Config = rest.CopyConfig(r.Cluster.Config)
		r.Cluster.Config.Wrap(r.connections.wrap)
	}
	var urls, addresses []string
	for i, s := range status.Servers {
		if status.Members[i].Role != wire.RoleNonvoter {
			r.voters = append(r.voters, s.Name)
		}
		if s.Error != "" || !status.Members[i].Healthy {
			fmt.Fprintf(r.Progress, "leaving out %s: it is unhealthy or unreachable from here\n", s.Name)
			continue
		}
		own, err := newClients(r.Cluster.ConfigFor(s.URL))
		if err != nil {
			return err
		}
		r.replicas = append(r.replicas, replica{s.Name, strings.TrimPrefix(s.URL, "https://"), own})
		urls, addresses = append(urls, s.URL), append(addresses, strings.TrimPrefix(s.URL, "https://"))
	}
	if len(urls) == 0 {
		return errors.New("no healthy server is reachable: see `sheepctl cluster status`")
	}
	r.Cluster.URLs, r.leader = urls, status.Leader
	config := r.Cluster.ConfigFor(urls[0])
	config.Wrap(failover.New(config, addresses).Wrap)
	pooled, err := newClients(config)
	if err != nil {
		return err
	}
	r.api, r.batch = pooled.api, pooled.batch
	return nil
}

func (r *run) awaitLeader(ctx context.Context) (status *survey.Result, err error) {
	err = retryFor(ctx, electionTime, func(ctx context.Context) error {
		if status, err = r.Cluster.Ask(ctx); err == nil && status.Leader == "" {
			return errors.New("there is no leader: see `sheepctl cluster status`")
		}
		return err
	})
	return status, err
}

// casualty names the victim if the fault may have taken it out and it is not back. One that
// has healed must be read like any other server.
func (r *run) casualty(after *survey.Result, report *Report) string {
	victim := cmp.Or(r.server, report.Before.Name)
	i := slices.IndexFunc(after.Servers, func(s survey.Server) bool { return s.Name == victim })
	if !r.Fault.Fatal || report.HealedMillis != nil || i >= 0 && after.Servers[i].Error == "" && after.Members[i].Healthy {
		return ""
	}
	return victim
}

func (r *run) pods(ctx context.Context) (pods []corev1.Pod, err error) {
	err = retry(ctx, func(ctx context.Context) error {
		list, err := r.api.Pods(metav1.NamespaceAll).List(ctx, metav1.ListOptions{LabelSelector: "!" + runLabel})
		if err != nil {
			return fmt.Errorf("list pods: %w", err)
		}
		pods = list.Items
		return nil
	})
	return pods, err
}

// jobs lists the Jobs if one of the pods has one. A Job without pods may only be in its backoff.
func (r *run) jobs(ctx context.Context, pods []corev1.Pod) ([]batchv1.Job, error) {
	if !slices.ContainsFunc(pods, func(p corev1.Pod) bool { return jobOf(&p) != "" }) {
		return nil, nil
	}
	var list batchv1.JobList
	if err := retry(ctx, func(ctx context.Context) error {
		return r.api.RESTClient().Get().AbsPath("/apis/batch/v1/jobs").Do(ctx).Into(&list)
	}); err != nil {
		return nil, fmt.Errorf("list Jobs: %w", err)
	}
	return list.Items, nil
}

// retry repeats an idempotent step for retryTime and returns its last error.
func retry(ctx context.Context, step func(context.Context) error) error {
	return retryFor(ctx, retryTime, step)
}

func retryFor(ctx context.Context, limit time.Duration, step func(context.Context) error) error {
	ctx, cancel := context.WithDeadline(ctx, time.Now().Add(limit).Add(requestTimeout))
	defer cancel()
	for start := time.Now(); ; backoff.Sleep(ctx, 100*time.Millisecond) {
		if err := step(ctx); err == nil || ctx.Err() != nil || apierrors.IsForbidden(err) || time.Since(start) >= limit {
			return err
		}
	}
}

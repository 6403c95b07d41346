package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/internal/problem"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/tree"
	"github.com/shepherd-project/shepherd/agent/volume"
)

// node is a whole pod manager in a bubble of its own time, between a cluster and
// a runtime that are made up. What it does is real: passes, hooks, probes,
// reports and events.
type node struct {
	*podManager
	t       *testing.T
	cluster *fakeCluster
	machine *fakeRuntime
	space   diskSpace // guarded by the machine's mutex
	stop    func()
	servers []string // that answer for the cluster's names
}

// onNode runs a test with a node whose time passes by itself.
func onNode(t *testing.T, test func(n *node)) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		n := &node{t: t, cluster: newFakeCluster(t), machine: newFakeRuntime()}
		n.start(dir)
		test(n)
		n.stop()
	})
}

// start is what Agent.loops does for pods. Another start is a new agent's.
func (n *node) start(dir string) {
	t := n.t
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	client, err := newClient(n.cluster)
	must(err)
	log := hclog.NewNullLogger()
	events, err := newRecorder(client, "n1", log)
	must(err)
	rev, err := openRevisions(filepath.Join(dir, "revision"))
	must(err)
	volumes, err := volume.New(volume.Config{DataDir: filepath.Join(dir, "data"), RunDir: filepath.Join(dir, "run"), LocalDir: filepath.Join(dir, "local"), Objects: objects{client}, Claims: objects{client}, Tokens: newTokens(client)})
	must(err)
	cfg := DefaultConfig()
	cfg.NodeName, cfg.RunDir = "n1", dir
	ctx, cancel := context.WithCancel(context.Background())
	source := newPodSource(rev)
	images := fakeImages{}
	services := newServiceWatch(client, nil, false, log)
	close(services.known) // there are none
	n.podManager = &podManager{
		cfg: &cfg, client: client, source: source, runtime: n.machine, images: images, network: &fakeNetwork{}, names: fakeNames(n.servers), policies: fakePolicies(0), volumes: volumes,
		services: services, objects: objects{client}, reporter: newStatusReporter(client, log), events: events, revisions: rev,
		machine: &machine{ip: netip.MustParseAddr("10.9.0.1"), memory: 1 << 40}, problems: problem.NewSet(), logger: log, workers: map[string]*podWorker{},
		puller: newPuller(ctx, images, objects{client}, 1, log),
	}
	n.local = newLocalVolumes(client, volumes, log)
	n.reporter.latest, n.reporter.sent = n.find, n.reported
	var wg sync.WaitGroup
	wg.Go(func() { n.reporter.run(ctx) })
	wg.Go(func() { events.run(ctx) })
	wg.Go(func() { n.watchRuntime(ctx) })
	must(source.replace("1", nil))
	n.cluster.follow(func(kind watch.EventType, pod *corev1.Pod) { must(source.apply(kind, pod)) })
	disk := newDiskWatch(n.podManager)
	disk.space = func() (diskSpace, error) {
		n.machine.mu.Lock()
		defer n.machine.mu.Unlock()
		return n.space, nil
	}
	wg.Go(func() { every(ctx, log, "disk", diskInterval, nil, disk.look) })
	wg.Go(func() { every(ctx, log, "memory", memoryInterval, nil, (&memoryWatch{m: n.podManager}).look) })
	wg.Go(func() { every(ctx, log, "pod sync", cfg.SyncInterval, source.changed, n.sync) })
	n.stop = func() {
		cancel()
		wg.Wait()
		n.wait()
		n.puller.wg.Wait()
	}
}

// run binds a pod to the node.
func (n *node) run(pod *corev1.Pod) { n.cluster.put(pod) }

// after lets time pass, and everything settle that it has caused.
func (n *node) after(d time.Duration) *corev1.Pod {
	time.Sleep(d) // of the bubble
	synctest.Wait()
	return n.cluster.pod()
}

// fakeCluster is the API for one pod and its events.
type fakeCluster struct {
	t *testing.T

	mu       sync.Mutex
	revision int
	object   *corev1.Pod
	history  []*corev1.Pod // every version
	events   map[string]*corev1.Event
	writes   int                          // of events
	maps     map[string]map[string]string // ConfigMaps and Secrets
	released []string                     // volumes that the node has given up
	// before is called ahead of each request and may answer it.
	before func(*http.Request) *metav1.Status
	tell   func(watch.EventType, *corev1.Pod)
}

func newFakeCluster(t *testing.T) *fakeCluster {
	return &fakeCluster{t: t, revision: 1, events: map[string]*corev1.Event{}, before: func(*http.Request) *metav1.Status { return nil }}
}

func (c *fakeCluster) follow(tell func(watch.EventType, *corev1.Pod)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tell = tell
	if c.object != nil {
		tell(watch.Modified, c.object)
	}
}

func (c *fakeCluster) put(pod *corev1.Pod) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.putLocked(pod)
}

func (c *fakeCluster) putLocked(pod *corev1.Pod) *corev1.Pod {
	c.revision++
	pod = pod.DeepCopy()
	pod.ResourceVersion = strconv.Itoa(c.revision)
	c.object = pod
	c.history = append(c.history, pod)
	c.tell(watch.Modified, pod)
	return pod
}

// change is somebody else's write.
func (c *fakeCluster) change(fn func(*corev1.Pod)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	pod := c.object.DeepCopy()
	fn(pod)
	c.putLocked(pod)
}

// replace deletes the pod without waiting for its end. Another has its name, on that node.
func (c *fakeCluster) replace(uid, node string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tell(watch.Deleted, c.object)
	c.object = c.object.DeepCopy()
	c.object.UID, c.object.Spec.NodeName = types.UID(uid), node
}

// delete asks for the pod's end.
func (c *fakeCluster) delete(grace int64) {
	c.change(func(p *corev1.Pod) {
		now := metav1.Now()
		p.DeletionTimestamp, p.DeletionGracePeriodSeconds = &now, &grace
	})
}

// pod is the object as it is; nil when it is gone.
func (c *fakeCluster) pod() *corev1.Pod {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.object
}

// said are the events, as "REASON FIELD: MESSAGE" with how often.
func (c *fakeCluster) said() map[string]int32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := map[string]int32{}
	for _, e := range c.events {
		out[strings.TrimSpace(e.Reason+" "+e.InvolvedObject.FieldPath)+": "+e.Message] += e.Count
	}
	return out
}

// RoundTrip implements http.RoundTripper.
func (c *fakeCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	var body []byte
	if r.Body != nil {
		var err error
		if body, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
	}
	answer := func(code int, obj any) (*http.Response, error) {
		data, err := json.Marshal(obj)
		header := http.Header{"Content-Type": {"application/json"}}
		if s, ok := obj.(*metav1.Status); ok && s.Details != nil && s.Details.RetryAfterSeconds > 0 {
			header.Set("Retry-After", strconv.Itoa(int(s.Details.RetryAfterSeconds)))
		}
		return &http.Response{StatusCode: code, Header: header, Body: io.NopCloser(bytes.NewReader(data)), Request: r}, err
	}
	if s := c.before(r); s != nil {
		return answer(int(s.Code), s)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	obj, err := c.serveLocked(r, body)
	if err != nil {
		s := err.Status()
		s.Kind, s.APIVersion = "Status", "v1"
		return answer(int(s.Code), &s)
	}
	return answer(http.StatusOK, obj)
}

func (c *fakeCluster) serveLocked(r *http.Request, body []byte) (any, *apierrors.StatusError) {
	parts := strings.Split(strings.Trim(r.URL.Path, "/"), "/") // api v1 namespaces NS RESOURCE NAME SUBRESOURCE
	if parts[2] == "persistentvolumes" {                       // api v1 RESOURCE NAME
		c.released = append(c.released, parts[3])
		return &corev1.PersistentVolume{TypeMeta: metav1.TypeMeta{Kind: "PersistentVolume", APIVersion: "v1"}}, nil
	}
	if parts[4] == "events" {
		return c.serveEventLocked(r, body, parts[5:])
	}
	if parts[4] == "configmaps" || parts[4] == "secrets" {
		data, ok := c.maps[parts[5]]
		if !ok {
			return nil, apierrors.NewNotFound(corev1.Resource(parts[4]), parts[5])
		}
		if parts[4] == "secrets" {
			secret := &corev1.Secret{TypeMeta: metav1.TypeMeta{Kind: "Secret", APIVersion: "v1"}, Data: map[string][]byte{}}
			for key, text := range data {
				secret.Data[key] = []byte(text)
			}
			return secret, nil
		}
		return &corev1.ConfigMap{TypeMeta: metav1.TypeMeta{Kind: "ConfigMap", APIVersion: "v1"}, Data: data}, nil
	}
	if len(parts) == 5 {
		return c.listLocked(r.URL.Query().Get("fieldSelector"))
	}
	if c.object == nil || c.object.Name != parts[5] {
		return nil, apierrors.NewNotFound(corev1.Resource("pods"), parts[5])
	}
	if c.object.Spec.NodeName != "n1" {
		return nil, apierrors.NewForbidden(corev1.Resource("pods"), parts[5], errors.New("the object belongs to another node"))
	}
	switch r.Method {
	case http.MethodDelete:
		if len(c.object.Finalizers) == 0 {
			c.tell(watch.Deleted, c.object)
			c.object = nil
		}
	case http.MethodPatch:
		before, err := json.Marshal(c.object)
		if err != nil {
			c.t.Error(err)
		}
		after, err := strategicpatch.StrategicMergePatch(before, body, corev1.Pod{})
		if err != nil {
			return nil, apierrors.NewBadRequest(err.Error())
		}
		pod := &corev1.Pod{}
		if err := json.Unmarshal(after, pod); err != nil {
			return nil, apierrors.NewBadRequest(err.Error())
		}
		if pod.ResourceVersion != c.object.ResourceVersion || pod.UID != c.object.UID {
			return nil, apierrors.NewConflict(corev1.Resource("pods"), pod.Name, fmt.Errorf("it was changed"))
		}
		return c.putLocked(pod), nil
	}
	if c.object == nil {
		return &metav1.Status{Status: metav1.StatusSuccess}, nil
	}
	return c.object, nil
}

func (c *fakeCluster) listLocked(selector string) (any, *apierrors.StatusError) {
	wanted, err := fields.ParseSelector(selector)
	if err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	list := &corev1.PodList{TypeMeta: metav1.TypeMeta{Kind: "PodList", APIVersion: "v1"}}
	if p := c.object; p != nil && wanted.Matches(fields.Set{"metadata.name": p.Name, "spec.nodeName": p.Spec.NodeName}) {
		list.Items = append(list.Items, *p)
	}
	return list, nil
}

func (c *fakeCluster) serveEventLocked(r *http.Request, body []byte, name []string) (any, *apierrors.StatusError) {
	c.writes++
	if r.Method == http.MethodPost {
		obj, _, err := scheme.Codecs.UniversalDeserializer().Decode(body, nil, nil)
		if err != nil {
			return nil, apierrors.NewBadRequest(err.Error())
		}
		e := obj.(*corev1.Event)
		c.events[e.Name] = e
		return e, nil
	}
	e := c.events[name[0]]
	if e == nil {
		return nil, apierrors.NewNotFound(corev1.Resource("events"), name[0])
	}
	if err := json.Unmarshal(body, e); err != nil {
		return nil, apierrors.NewBadRequest(err.Error())
	}
	return e, nil
}

// fakeRuntime runs containers that do nothing but what a test says.
type fakeRuntime struct {
	changed chan struct{}

	mu     sync.Mutex
	pods   map[string]*runtime.PodStatus
	did    []string                 // what it was asked for, in order
	last   map[string]time.Duration // how long a container goes on after its stop signal
	exec   func(ctx context.Context, container, command string) int
	output string                // every log
	disk   map[string]tree.Usage // by container
	words  string                // every termination message
	names  string                // the resolv.conf that a pod was given while it ran
	logged map[string]bool       // pods with logs
	sizes  map[string]int64      // memory limits by container
	memory [3]int64              // held by all pods and by one, and the limit
}

func newFakeRuntime() *fakeRuntime {
	return &fakeRuntime{sizes: map[string]int64{}, changed: make(chan struct{}, 1), pods: map[string]*runtime.PodStatus{}, last: map[string]time.Duration{},
		exec: func(context.Context, string, string) int { return 0 }}
}

func (f *fakeRuntime) note(format string, args ...any) {
	f.did = append(f.did, fmt.Sprintf(format, args...))
}

// asked is what the runtime was asked for so far.
func (f *fakeRuntime) asked() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.did)
}

func (f *fakeRuntime) Memory(podUID string) (held, limit int64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if podUID == "" {
		return f.memory[0], f.memory[2], nil
	}
	return f.memory[1], 0, nil
}

func (f *fakeRuntime) Changed() <-chan struct{} { return f.changed }

func (f *fakeRuntime) Pods(context.Context) []runtime.PodStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []runtime.PodStatus
	for _, uid := range slices.Sorted(maps.Keys(f.pods)) {
		p := *f.pods[uid]
		p.Containers = slices.Clone(p.Containers)
		out = append(out, p)
	}
	return out
}

func (f *fakeRuntime) CreatePod(_ context.Context, p runtime.PodConfig) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pods[p.UID] = &runtime.PodStatus{UID: p.UID, Namespace: p.Namespace, Name: p.Name, Alive: true, Labels: p.Labels, Leased: p.Lease > 0}
	return nil
}

func (f *fakeRuntime) containerLocked(uid, name string) *runtime.ContainerStatus {
	if p := f.pods[uid]; p != nil {
		for i := range p.Containers {
			if p.Containers[i].Name == name {
				return &p.Containers[i]
			}
		}
	}
	return nil
}

func (f *fakeRuntime) StartContainer(_ context.Context, uid string, c runtime.ContainerConfig) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.note("start %s", c.Name)
	f.sizes[c.Name] = c.Resources.MemoryLimit
	s := runtime.ContainerStatus{Name: c.Name, Attempt: c.Attempt, State: runtime.Running, StartedAt: time.Now(), Labels: c.Labels}
	if old := f.containerLocked(uid, c.Name); old != nil {
		*old = s
	} else {
		f.pods[uid].Containers = append(f.pods[uid].Containers, s)
	}
	kick(f.changed)
	return nil
}

// exit ends a container by itself.
func (f *fakeRuntime) exit(uid, name string, code int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c := f.containerLocked(uid, name)
	if c == nil || c.State == runtime.Exited {
		return
	}
	c.State, c.ExitCode, c.FinishedAt, c.Reason = runtime.Exited, code, time.Now(), "Completed"
	if code != 0 {
		c.Reason = "Error"
	}
	kick(f.changed)
}

func (f *fakeRuntime) StopContainer(ctx context.Context, uid, name string, grace time.Duration) error {
	f.mu.Lock()
	if c := f.containerLocked(uid, name); c == nil || c.State == runtime.Exited {
		f.mu.Unlock()
		return nil
	}
	f.note("stop %s %v", name, grace.Round(time.Second))
	wait, code := f.last[name], 0
	f.mu.Unlock()
	if wait >= grace {
		wait, code = grace, 137
	}
	if !pause(ctx, wait) {
		return ctx.Err()
	}
	f.exit(uid, name, code)
	return nil
}

func (f *fakeRuntime) RemovePod(_ context.Context, uid string, _ time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.pods, uid)
	delete(f.logged, uid)
	return nil
}

func (f *fakeRuntime) StopPod(_ context.Context, uid string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.pods, uid)
	return nil
}

func (f *fakeRuntime) LoggedPods() ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Collect(maps.Keys(f.logged)), nil
}

func (f *fakeRuntime) Exec(ctx context.Context, _, container string, e runtime.ExecConfig) (int, error) {
	f.mu.Lock()
	f.note("exec %s %s", container, e.Args[0])
	exec := f.exec
	f.mu.Unlock()
	return exec(ctx, container, e.Args[0]), ctx.Err()
}

func (f *fakeRuntime) Logs(context.Context, string, string, runtime.LogOptions) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader(f.output)), nil
}

func (f *fakeRuntime) DiskUsage(context.Context, string) (map[string]tree.Usage, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.disk), nil
}

func (f *fakeRuntime) SetResolvConf(_ context.Context, _, text string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.names = text
	return nil
}

func (f *fakeRuntime) LastWords(string, string, int) (string, error) { return f.words, nil }

// fakePolicies is how long it takes until network policies are in force; 0: there are none.
type fakePolicies time.Duration

func (p fakePolicies) admit(ctx context.Context, _ *corev1.Pod) error {
	pause(ctx, time.Duration(p))
	return nil
}

func (p fakePolicies) exist() bool { return p > 0 }

// fakeNames are the name servers of the cluster: none.
type fakeNames []string

func (f fakeNames) servers() ([]string, bool) { return f, true }

// fakeNetwork gives every pod the same address, and notes what it is asked for.
type fakeNetwork struct {
	mu      sync.Mutex
	calls   []string
	removed []string
}

func (f *fakeNetwork) note(call string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls = append(f.calls, call)
}

func (f *fakeNetwork) AddPod(_ context.Context, uid string, _ ...network.HostPort) (string, netip.Addr, error) {
	f.note("add " + uid)
	return "/run/netns/x", netip.MustParseAddr("10.0.0.2"), nil
}

func (f *fakeNetwork) Rest(known []netip.Addr) error {
	f.note(fmt.Sprint("rest ", known))
	return nil
}

func (f *fakeNetwork) RemovePod(_ context.Context, uid string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.removed = append(f.removed, uid)
	return nil
}

func (*fakeNetwork) PodIP(string) (netip.Addr, bool) { return netip.MustParseAddr("10.0.0.2"), true }
func (*fakeNetwork) Pods() []string                  { return nil }

// fakeImages has every image but those named "absent".
type fakeImages struct{}

func (fakeImages) LookupFor(_, ref string) (*image.Image, error) {
	if strings.HasPrefix(ref, "absent") {
		return nil, fmt.Errorf("no image %s", ref)
	}
	return &image.Image{Ref: ref, Digest: "sha256:1", Layers: []string{"/"}}, nil
}

func (f fakeImages) Ensure(_ context.Context, r image.Request) (*image.Image, error) {
	return f.LookupFor(r.Namespace, r.Ref)
}

func (fakeImages) ImportDir(context.Context) ([]*image.Image, error) { return nil, nil }
func (fakeImages) Sweep(context.Context) error                       { return nil }
func (fakeImages) Prune(func() ([]string, error)) (int, error)       { return 0, nil }
func (fakeImages) Reclaim(func() ([]string, error)) (int, error)     { return 0, nil }

// onePod is a pod with these containers; names that begin with "init" are init
// containers.
func onePod(names ...string) *corev1.Pod {
	grace := int64(30)
	pod := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "ns", UID: types.UID("u1"), Generation: 1},
		Spec:       corev1.PodSpec{NodeName: "n1", TerminationGracePeriodSeconds: &grace, RestartPolicy: corev1.RestartPolicyAlways},
	}
	for _, name := range names {
		c := corev1.Container{Name: name, Image: "web:1", Command: []string{"run"}}
		if strings.HasPrefix(name, "init") {
			pod.Spec.InitContainers = append(pod.Spec.InitContainers, c)
		} else {
			pod.Spec.Containers = append(pod.Spec.Containers, c)
		}
	}
	return pod
}

func execHook(command string) *corev1.LifecycleHandler {
	return &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{command}}}
}

func execProbe(command string) *corev1.Probe {
	return &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{command}}}, PeriodSeconds: 10, FailureThreshold: 1}
}

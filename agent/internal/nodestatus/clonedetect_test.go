package nodestatus

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent/internal/machine"
	"github.com/shepherd-project/shepherd/agent/upstream/agenttest"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
)

// oneNode is a server with the Node w1, which any machine may report.
type oneNode struct {
	mu       sync.Mutex
	node     corev1.Node
	written  func() // after each report
	requests int
	revision uint64 // of the cluster
}

// advance gives the Node the next revision. It needs the lock.
func (s *oneNode) advance() {
	s.revision++
	s.node.ResourceVersion = fmt.Sprint(s.revision)
}

// restore begins a new restore epoch with a saved Node. A controller may write that Node before its agent reads it.
func (s *oneNode) restore(saved *corev1.Node, isRewritten bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.node = *saved.DeepCopy()
	s.revision += 1 << 36
	if isRewritten {
		s.advance()
	}
}

// link is a machine's connection to the server. It fails the request with the number cut.
type link struct {
	*oneNode
	requests, cut int
}

func (l *link) RoundTrip(r *http.Request) (*http.Response, error) {
	if l.requests++; l.requests == l.cut {
		return nil, errors.New("no answer")
	}
	return l.oneNode.RoundTrip(r)
}

func (s *oneNode) RoundTrip(r *http.Request) (*http.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	if r.Method == http.MethodPut {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return nil, err
		}
		obj, err := agenttest.Decode(body)
		if err != nil {
			return nil, err
		}
		s.node.Status = obj.(*corev1.Node).Status
		s.advance()
		if s.written != nil {
			go s.written()
		}
	}
	body, err := json.Marshal(&s.node)
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/json"}}, Body: io.NopCloser(bytes.NewReader(body)), Request: r}, err
}

func (s *oneNode) get() *corev1.Node {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.node.DeepCopy()
}

// boot is a boot of a machine with the certificate of w1.
type boot struct {
	*Reporter
	link    *link
	one     sync.Mutex // its node loop is one goroutine
	stopped error
}

// watchedBy makes a boot sync after others' writes, as its watch would.
func (s *oneNode) watchedBy(t *testing.T, b *boot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.written = func() {
		if b != nil && s.get().Status.NodeInfo.BootID != b.cfg.Clones.boot {
			b.mustReport(t)
		}
	}
}

// newBoot is one with the given data directory.
func (s *oneNode) newBoot(t *testing.T, id, dir string) *boot {
	t.Helper()
	return s.newBootAt(t, id, dir, "192.0.2.7")
}

func (s *oneNode) newBootAt(t *testing.T, id, dir, ip string) *boot {
	t.Helper()
	way := &link{oneNode: s}
	client, err := apiclient.New(way)
	if err != nil {
		t.Fatal(err)
	}
	b, log := &boot{link: way}, hclog.NewNullLogger()
	m := machine.New(machine.Config{Host: machine.Host{InitialIP: netip.MustParseAddr(ip), Info: corev1.NodeSystemInfo{BootID: id}}})
	clones := NewCloneDetector(CloneConfig{NodeName: "w1", DataDir: dir, RunDir: filepath.Join(dir, "run"), Client: client.Nodes(), Machine: m, Logger: log})
	b.Reporter = New(Config{NodeName: "w1", Interval: 30 * time.Minute, Client: client.Nodes(), Machine: m, Pressure: &Pressure{}, Clones: clones, Logger: log,
		NotReady: func() error { return nil }, Images: func() (map[string]int64, error) { return nil, nil }, Tunnel: func() string { return "" },
		Stop: func(err error) { b.stopped = err }})
	return b
}

func (b *boot) mustClaim(t *testing.T) {
	t.Helper()
	if err := b.cfg.Clones.Claim(t.Context()); err != nil {
		t.Fatalf("boot %s is not the node: %v", b.cfg.Clones.boot, err)
	}
	b.mustReport(t)
}

func (b *boot) mustReport(t *testing.T) {
	t.Helper()
	b.one.Lock()
	defer b.one.Unlock()
	if err := b.sync(t.Context()); err != nil || b.stopped != nil {
		t.Errorf("boot %s: %v, %v", b.cfg.Clones.boot, err, b.stopped)
	}
}

func newOneNode() *oneNode {
	return &oneNode{node: corev1.Node{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "Node"}, ObjectMeta: metav1.ObjectMeta{Name: "w1",
		Labels: map[string]string{}}}}
}

// cloneDir is a copy of a data directory, as far as it matters here.
func (b *boot) cloneDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	c := *b.cfg.Clones
	c.path = filepath.Join(dir, "agent", "boot")
	if err := c.save(c.boot, c.previous); err != nil {
		t.Fatal(err)
	}
	return dir
}

func clonedCondition(node *corev1.Node) *corev1.NodeCondition {
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == conditionCloned {
			return c
		}
	}
	return nil
}

func TestRebootIsNoCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, dir := newOneNode(), t.TempDir()
		s.newBoot(t, "one", dir).mustClaim(t)
		begun := time.Now()
		s.newBoot(t, "two", dir).mustClaim(t)
		if took := time.Since(begun); took > 2*objectionTime {
			t.Errorf("a reboot costs %v", took)
		}
		if node := s.get(); node.Status.NodeInfo.BootID != "two" || clonedCondition(node) != nil {
			t.Errorf("%+v", node.Status)
		}
		// An agent restart makes no request, whatever its server and its address are.
		asked := s.requests
		again := s.newBootAt(t, "two", dir, "192.0.2.8")
		if err := again.cfg.Clones.Claim(t.Context()); err != nil || s.requests != asked {
			t.Errorf("a restart: %v after %d requests", err, s.requests-asked)
		}
		again.mustReport(t)
		// A restored backup names an old boot.
		s.mu.Lock()
		s.node.Status.NodeInfo.BootID = "one"
		s.mu.Unlock()
		for range 3 {
			again.mustReport(t)
		}
	})
}

func TestRestoresAreNoClone(t *testing.T) {
	for _, isRewritten := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s, dir := newOneNode(), t.TempDir()
			s.newBoot(t, "one", dir).mustClaim(t)
			saved := s.get()
			time.AfterFunc(objectionTime/2, func() { s.restore(saved, isRewritten) }) // during the claim
			rebooted := s.newBoot(t, "two", dir)
			rebooted.mustClaim(t)
			for range 3 {
				s.restore(saved, isRewritten)
				rebooted.mustReport(t)
				if got := s.get().Status.NodeInfo.BootID; got != "two" {
					t.Errorf("the Node names the boot %s", got)
				}
			}
		})
	}
}

func TestCopyOfAWorkerDoesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newOneNode()
		original := s.newBoot(t, "one", t.TempDir())
		original.mustClaim(t)
		s.watchedBy(t, original)
		clone := s.newBootAt(t, "two", original.cloneDir(t), "192.0.2.99")
		earlier := s.newBootAt(t, "three", t.TempDir(), "192.0.2.99") // of a version that did not record its boots
		for _, b := range []*boot{clone, clone, earlier} {            // also when it is started again
			b.link.cut = b.link.requests + 3 // after the server has its claim
			if err := b.cfg.Clones.Claim(t.Context()); !errors.Is(err, ErrClone) {
				t.Fatalf("the copy is the node: %v", err)
			}
		}
		node := s.get()
		if c := clonedCondition(node); node.Status.NodeInfo.BootID != "one" || c == nil || c.Status != corev1.ConditionTrue || !strings.Contains(c.Message, "192.0.2.99") {
			t.Errorf("%+v", node.Status)
		}
		time.Sleep(2 * conditionTTL)
		original.mustReport(t)
		if c := clonedCondition(s.get()); c != nil {
			t.Errorf("hours later: %+v", c)
		}
		// It does not take the place of an original that reboots, until an operator says so.
		synctest.Wait()
		s.watchedBy(t, nil)
		if err := clone.cfg.Clones.Claim(t.Context()); !errors.Is(err, ErrClone) {
			t.Errorf("the copy has forgotten its verdict: %v", err)
		}
		if err := os.Remove(clone.cfg.Clones.verdict); err != nil {
			t.Fatal(err)
		}
		clone.mustClaim(t)
	})
}

// The original was suspended or partitioned during the clone's claim.
func TestCopyGivesWayLater(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newOneNode()
		original := s.newBoot(t, "one", t.TempDir())
		original.mustClaim(t)
		dir := original.cloneDir(t)
		clone := s.newBoot(t, "two", dir)
		clone.mustClaim(t)
		for range 5 {
			original.mustReport(t)
			if err := clone.sync(t.Context()); err != nil {
				break
			}
		}
		if !errors.Is(clone.stopped, ErrClone) {
			t.Fatalf("both go on: %v", clone.stopped)
		}
		original.mustReport(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := s.newBoot(t, "two", dir).cfg.Clones.Claim(ctx); !errors.Is(err, ErrClone) {
			t.Errorf("started again, the copy goes on: %v", err)
		}
	})
}

func TestIdleCopyStopsItsPodsAndStaysReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newOneNode()
		original := s.newBoot(t, "one", t.TempDir())
		original.mustClaim(t)
		clone := s.newBootAt(t, "two", original.cloneDir(t), "192.0.2.99").cfg.Clones
		ctx, cancel := context.WithCancel(t.Context())
		outcomes := []error{errors.New("a process hangs"), nil}
		go clone.Idle(ctx, func(context.Context) (err error) {
			err, outcomes = outcomes[0], outcomes[1:]
			return err
		})
		want := func(parts ...string) {
			t.Helper()
			synctest.Wait()
			original.mustReport(t)
			node := s.get()
			for _, part := range parts {
				if c := clonedCondition(node); c == nil || !strings.Contains(c.Message, part) || node.Status.NodeInfo.BootID != "one" {
					t.Errorf("the Node does not say %q: %+v", part, node.Status)
				}
			}
		}
		want("cannot stop all of its pods")
		for range 3 {
			time.Sleep(2 * conditionTTL)
			want("192.0.2.99", "runs no pods", clone.verdict)
		}
		cancel()
		synctest.Wait()
		if c := clonedCondition(s.get()); c != nil {
			t.Errorf("after the copy's stop: %+v", c)
		}
	})
}

// TestUpgradeAsksNobody: an agent that finds pods of an earlier version in this boot needs no
// server to know that the machine is the node.
func TestUpgradeAsksNobody(t *testing.T) {
	s, dir := newOneNode(), t.TempDir()
	b := s.newBoot(t, "one", dir)
	b.cfg.Clones.podsDir = t.TempDir()
	if err := os.Mkdir(filepath.Join(b.cfg.Clones.podsDir, "uid-1"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := b.cfg.Clones.Claim(t.Context()); err != nil || s.requests != 0 {
		t.Errorf("%v after %d requests", err, s.requests)
	}
}

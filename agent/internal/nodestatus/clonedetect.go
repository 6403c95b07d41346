package nodestatus

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent/internal/apiclient"
	"github.com/shepherd-project/shepherd/agent/internal/loop"
	"github.com/shepherd-project/shepherd/agent/internal/machine"
	"github.com/shepherd-project/shepherd/api/atomicfile"
)

const (
	// conditionCloned on a Node says that another machine was copied from this one. While a
	// machine asks whether the node runs already, its status is Unknown.
	conditionCloned corev1.NodeConditionType = "Copied"
	// objectionTime is how long the machine that is the node has to object to another one.
	// Its watch tells it at once.
	objectionTime = 3 * time.Second
	// conditionTTL is how long the Node tells of a copy.
	conditionTTL = time.Hour
)

// ErrClone: the machine that this one was copied from runs.
var ErrClone = errors.New("this machine is a clone of a running node")

// CloneDetector is whether this machine is the node that its certificate names. A copy of a machine
// has the same certificate. Both would run the node's pods, and report them.
//
// Each boot of a machine has an ID, and the Node's status says which boot is the node. A machine
// that has booted cannot know whether it is the same one or a copy. So it asks:
//
//	the new boot                            the one that is the node
//	writes its ID into the Node ---------->
//	                            <---------- writes its own again: it runs, so the other is a copy
//	after objectionTime without an answer
//	it is the node
//
// A machine that could not answer in time does so later, and the other one then gives way. The
// agent's restart, its server and its address do not matter.
type CloneDetector struct {
	path    string // the file with the boots that are this node and were it before, as far as this machine knows
	node    string
	boot    string
	podsDir string // a directory that has a pod if an agent, of an earlier version perhaps, has run in this boot
	client  apiclient.NodeClient
	address func() string
	logger  hclog.Logger

	previous    string    // the boot that was the node before this one
	correctedAt time.Time // when the Node last named that one, and was corrected
}

// CloneConfig configures a CloneDetector.
type CloneConfig struct {
	NodeName        string
	DataDir, RunDir string
	Client          apiclient.NodeClient
	Machine         *machine.Machine
	Logger          hclog.Logger
}

// NewCloneDetector returns a CloneDetector. Call Claim before the agent touches any pod.
func NewCloneDetector(cfg CloneConfig) *CloneDetector {
	return &CloneDetector{
		path: filepath.Join(cfg.DataDir, "agent", "boot"), podsDir: filepath.Join(cfg.RunDir, "pods"),
		node: cfg.NodeName, boot: cfg.Machine.Info.BootID, client: cfg.Client,
		address: func() string { return cfg.Machine.IP().String() }, logger: cfg.Logger.Named("node"),
	}
}

// Claim returns when this machine is the node, or with ErrClone.
func (s *CloneDetector) Claim(ctx context.Context) error {
	text, err := atomicfile.Read(s.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the node's recorded boot ID: %w", err)
	}
	boots := append(strings.Fields(text), "", "")
	if boots[0] == s.boot {
		s.previous = boots[1]
		return nil
	}
	// After an upgrade the pods that run are looked after, also while no server answers.
	if pods, err := os.ReadDir(s.podsDir); boots[0] == "" && err == nil && len(pods) > 0 {
		s.record()
		return nil
	}
	retry := loop.Backoff{Base: 200 * time.Millisecond, Limit: 5 * time.Second}
	for {
		err := s.tryClaim(ctx, boots[0])
		if err == nil {
			s.record()
			return nil
		}
		if errors.Is(err, ErrClone) {
			return err
		}
		s.logger.Log(retry.Level(), "cannot run clone detection yet", "error", err)
		if !loop.Sleep(ctx, retry.Next()) {
			return ctx.Err()
		}
	}
}

// tryClaim asks once. last is the boot that this data directory was used in, "" if it does not say.
func (s *CloneDetector) tryClaim(ctx context.Context, last string) error {
	node, err := s.get(ctx)
	if err != nil || node == nil {
		return err
	}
	switch node.Status.NodeInfo.BootID {
	case "":
		return nil
	case s.boot:
		if s.previous == "" { // it has not asked yet, or not since the agent's start
			s.previous = last
		}
		if s.previous == "" { // an earlier version has run in this boot
			return nil
		}
	default:
		s.previous, node.Status.NodeInfo.BootID = node.Status.NodeInfo.BootID, s.boot
		setNodeCondition(&node.Status, corev1.NodeCondition{Type: conditionCloned, Status: corev1.ConditionUnknown, Reason: "Asked", Message: s.address()})
		if _, err := s.client.UpdateStatus(ctx, node, metav1.UpdateOptions{}); err != nil {
			return err
		}
	}
	for begun := time.Now(); time.Since(begun) < objectionTime; {
		if !loop.Sleep(ctx, objectionTime/10) {
			return ctx.Err()
		}
		node, err := s.get(ctx)
		if err != nil {
			return err
		}
		if node != nil && node.Status.NodeInfo.BootID != s.boot {
			return ErrClone
		}
	}
	return nil
}

// get returns nil if there is no such Node.
func (s *CloneDetector) get(ctx context.Context) (*corev1.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, apiclient.Timeout)
	defer cancel()
	node, err := s.client.Get(ctx, s.node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return node, err
}

// record notes that this boot is the node. If it cannot, the next start asks again.
func (s *CloneDetector) record() {
	if err := s.save(s.boot, s.previous); err != nil {
		s.logger.Warn("clone detection will run again at the next start", "error", err)
	}
}

func (s *CloneDetector) save(boots ...string) error {
	if err := atomicfile.Write(s.path, []byte(strings.Join(boots, " ")+"\n"), 0o600); err != nil {
		return fmt.Errorf("record the node's boot ID: %w", err)
	}
	return nil
}

// check returns ErrClone if the machine that was the node before says again that it is. Once does
// not count: a Node that was restored from a backup names an old boot, too.
func (s *CloneDetector) check(node *corev1.Node) error {
	if s.previous == "" || node.Status.NodeInfo.BootID != s.previous || s.correctedAt.IsZero() || time.Since(s.correctedAt) > time.Minute {
		return nil
	}
	return errors.Join(ErrClone, s.save(s.previous)) // so that the next start asks first
}

// markCorrected notes that the Node, which was read like that, names this boot now.
func (s *CloneDetector) markCorrected(node *corev1.Node) {
	if node.Status.NodeInfo.BootID == s.previous {
		s.correctedAt = time.Now()
	}
}

// reportClone tells administrators of a copy that asks. It must be called before the status names this boot.
func (s *CloneDetector) reportClone(st *corev1.NodeStatus) {
	at := slices.IndexFunc(st.Conditions, func(c corev1.NodeCondition) bool { return c.Type == conditionCloned })
	if at < 0 {
		return
	}
	c := st.Conditions[at]
	switch {
	case c.Status == corev1.ConditionUnknown && st.NodeInfo.BootID != s.boot:
		s.logger.Warn("clone detected: another machine has a copy of this data directory; it was told to stay idle", "address", c.Message)
		setNodeCondition(st, corev1.NodeCondition{Type: conditionCloned, Status: corev1.ConditionTrue, Reason: "DataDirectoryCopied", Message: fmt.Sprintf(
			"The machine at %.64s is a clone of this node and runs no pods. Its log explains how to make it a separate node", c.Message)})
	case c.Status == corev1.ConditionUnknown, time.Since(c.LastTransitionTime.Time) > conditionTTL:
		st.Conditions = slices.Delete(st.Conditions, at, at+1)
	}
}

// Idle does nothing until ctx ends.
func (s *CloneDetector) Idle(ctx context.Context) {
	s.logger.Error("clone detected: this machine was copied from a running node, so it runs no pods. To make it a separate node, stop "+
		"shepherd here, run `shepherd cleanup`, empty the data directory, and join again. To replace the other machine, turn that "+
		"off, and restart shepherd here", "node", s.node)
	<-ctx.Done()
}

package nodestatus

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/internal/machine"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/volume/replica"
)

const (
	// conditionCloned on a Node says that another machine was cloned from this one. Its status is
	// Unknown while a new boot checks whether the node is already running.
	conditionCloned corev1.NodeConditionType = "Copied"
	// objectionTime is how long the running node has to object to a new boot. Its watch notifies it at once.
	objectionTime = 3 * time.Second
)

// ErrClone means that the machine which this one was cloned from is running.
var ErrClone = errors.New("this machine is a clone of a running node")

// CloneDetector decides whether this machine is the node that its certificate names. A clone of a
// machine has the same certificate, and both would run and report the node's pods.
//
// Each boot has an ID, and the Node's status says which boot is the node. A machine that has booted
// cannot know whether it is the original or a clone, so it claims the Node:
//
//	the new boot                            the running node
//	writes its ID into the Node ---------->
//	                            <---------- writes its own again, so the other is a clone
//	after objectionTime without that,
//	it is the node
//
// A machine that could not object in time does so later, and the other one then stops. Agent
// restarts, the server and the node IP do not matter. A clone remembers the verdict; see cloneverdict.go.
//
// It is for one goroutine at a time.
type CloneDetector struct {
	path    string // the file with the node's current and previous boot IDs
	verdict string // the file that exists on a clone
	node    string
	boot    string
	podsDir string // has a pod if an agent of any version has run in this boot
	client  apiclient.NodeClient
	address func() string
	logger  hclog.Logger

	previous    string    // the boot that was the node before this one
	correctedAt time.Time // when the Node last named that one, and was corrected
	correction  uint64    // the Node's revision after that

	cloneBeat metav1.Time // the last heartbeat time of the condition that reports a clone
	cloneSeen time.Time   // when this machine first saw that, because the clone's clock may differ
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
		verdict: filepath.Join(cfg.DataDir, "agent", "cloned"),
		node:    cfg.NodeName, boot: cfg.Machine.Info.BootID, client: cfg.Client,
		address: func() string { return cfg.Machine.IP().String() }, logger: cfg.Logger.Named("node"),
	}
}

// Claim returns nil once this machine is the node, or ErrClone.
func (s *CloneDetector) Claim(ctx context.Context) error {
	if _, err := os.Lstat(s.verdict); err == nil {
		return ErrClone
	}
	text, err := atomicfile.Read(s.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the node's recorded boot ID: %w", err)
	}
	boots := append(strings.Fields(text), "", "")
	if boots[0] == s.boot {
		s.previous = boots[1]
		return nil
	}
	// After an upgrade, running pods are managed even while no server responds.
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
			s.remember()
			return err
		}
		s.logger.Log(retry.Level(), "cannot run clone detection yet", "error", err)
		if !loop.Sleep(ctx, retry.Next()) {
			return ctx.Err()
		}
	}
}

// tryClaim runs the protocol once. last is the boot that this data directory was used in, or "".
func (s *CloneDetector) tryClaim(ctx context.Context, last string) error {
	node, err := s.get(ctx)
	if err != nil || node == nil {
		return err
	}
	switch node.Status.NodeInfo.BootID {
	case "":
		return nil
	case s.boot:
		if s.previous == "" { // it has not written its ID yet, or not since the agent's start
			s.previous = last
		}
		if s.previous == "" { // an earlier version has run in this boot
			return nil
		}
	default:
		s.previous, node.Status.NodeInfo.BootID = node.Status.NodeInfo.BootID, s.boot
		setNodeCondition(&node.Status, corev1.NodeCondition{Type: conditionCloned, Status: corev1.ConditionUnknown, Reason: "Asked", Message: s.address()})
		if node, err = s.client.UpdateStatus(ctx, node, metav1.UpdateOptions{}); err != nil {
			return err
		}
	}
	claim := revisionOf(node)
	for begun := time.Now(); time.Since(begun) < objectionTime; {
		if !loop.Sleep(ctx, objectionTime/10) {
			return ctx.Err()
		}
		node, err := s.get(ctx)
		if err != nil {
			return err
		}
		switch {
		case node == nil, node.Status.NodeInfo.BootID == s.boot:
		case isWrittenAfter(node, claim):
			return ErrClone
		default:
			return errors.New("a restore of the cluster has undone this boot's claim")
		}
	}
	return nil
}

// revisionOf is 0 if the revision is unreadable. The servers send no such Node.
func revisionOf(node *corev1.Node) uint64 {
	revision, _ := strconv.ParseUint(node.ResourceVersion, 10, 64)
	return revision
}

// isWrittenAfter reports whether a Node descends from its state at a revision. A restored Node does not, so its boot
// ID comes from the backup, and not from a running machine.
func isWrittenAfter(node *corev1.Node, revision uint64) bool {
	now := revisionOf(node)
	return now > revision && replica.HistoryOf(now) == replica.HistoryOf(revision)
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

// record persists that this boot is the node. If that fails, the next start runs the protocol again.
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

// check returns ErrClone if the previous boot has undone a correction of the Node. The Node's naming that boot
// proves nothing by itself, because each restore from a backup may cause that.
func (s *CloneDetector) check(node *corev1.Node) error {
	namesPrevious := s.previous != "" && node.Status.NodeInfo.BootID == s.previous
	wasJustCorrected := !s.correctedAt.IsZero() && time.Since(s.correctedAt) <= time.Minute
	if !namesPrevious || !wasJustCorrected || !isWrittenAfter(node, s.correction) {
		return nil
	}
	s.remember()
	return errors.Join(ErrClone, s.save(s.previous)) // so that the protocol runs if the verdict is reversed
}

// markCorrected records an update after which the Node names this boot.
func (s *CloneDetector) markCorrected(before, after *corev1.Node) {
	if before.Status.NodeInfo.BootID == s.previous {
		s.correctedAt = time.Now()
		s.correction = revisionOf(after)
	}
}

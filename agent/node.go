package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent/internal/csi"
	"github.com/shepherd-project/shepherd/api/wire"
)

// nodeReporter keeps this machine's Node object: it creates it, sets its own
// labels and its status, and leaves alone what others have set.
type nodeReporter struct {
	cfg     *Config
	client  nodeClient
	machine *machine
	csi     *csi.Manager // may be nil
	logger  hclog.Logger
	kick    chan struct{}
	// problem says why no pod can run here, nil when they can.
	problem func() error
	// problems are published as conditions and events.
	problems nodeProblems
	// images returns the sizes of the images that are here, by name.
	images func() (map[string]int64, error)
	// tunnel says how this node is reached from other networks; "" while there are none.
	tunnel func() string
	// standing is whether this machine is the node, yield ends the agent's work if not.
	standing *standing
	yield    context.CancelCauseFunc

	again      retry
	registered bool
	reported   time.Time // when the status was last written
	accept     string    // the command that accepts the machine's size, as logged
	refused    string    // why the Node keeps its labels, as logged
	unoffered  string    // the same of how it is reached
}

// newsInterval is how often it is looked whether there is something new to report that nobody
// waits for, such as an image.
const newsInterval = 5 * time.Minute

// run keeps the Node up to date until ctx ends.
func (n *nodeReporter) run(ctx context.Context) {
	n.again = retry{base: 200 * time.Millisecond, limit: 10 * time.Second}
	for ctx.Err() == nil {
		// With some jitter: many machines may have been switched on at the same moment.
		wait := min(n.cfg.NodeStatusInterval, newsInterval)
		wait += rand.N(wait/10 + 1)
		n.problems.log(n.logger)
		var err error
		guard(n.logger, "node", func() {
			err = errors.New("panic")
			for range 3 { // others write the Node too
				if err = n.sync(ctx); !apierrors.IsConflict(err) {
					break
				}
			}
		})
		if err != nil && ctx.Err() == nil {
			wait = n.again.next()
			n.logger.Warn("node status update failed, retrying", "error", err)
		} else {
			n.again.reset()
		}
		t := time.NewTimer(wait)
		select {
		case <-t.C:
		case <-n.kick:
		case <-n.problems.set.Changed():
		case <-ctx.Done():
		}
		t.Stop()
	}
}

func (n *nodeReporter) sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	node, err := n.client.Get(ctx, n.cfg.NodeName, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		fresh := &corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: n.cfg.NodeName, Labels: n.labels()},
			Spec:       corev1.NodeSpec{Taints: n.cfg.Taints},
		}
		n.status(&fresh.Status)
		n.csi.MarkInUse(fresh)
		node, err = n.client.Create(ctx, fresh, metav1.CreateOptions{})
	}
	if err != nil {
		return fmt.Errorf("register: %w", err)
	}
	if err := n.standing.check(node); err != nil {
		n.yield(err)
		return err
	}
	if !n.registered {
		n.registered = true
		n.logger.Info("node registered", "node", node.Name, "address", n.machine.address())
	}
	n.checkLabels(node)
	if node, err = n.syncLabels(ctx, node); err != nil {
		return err
	}
	if node, err = n.syncTunnel(ctx, node); err != nil {
		return err
	}
	n.problems.announce(node)
	updated := node.DeepCopy()
	n.status(&updated.Status)
	unchanged := apiequality.Semantic.DeepEqual(node.Status, updated.Status)
	if unchanged && time.Since(n.reported) < n.cfg.NodeStatusInterval {
		return nil
	}
	now := metav1.NewTime(time.Now().Truncate(time.Second))
	for i := range updated.Status.Conditions {
		if updated.Status.Conditions[i].Reason == reasonAgent || updated.Status.Conditions[i].Type == corev1.NodeReady {
			updated.Status.Conditions[i].LastHeartbeatTime = now
		}
	}
	addresses := updated.Status.Addresses
	if updated, err = n.client.UpdateStatus(ctx, updated, metav1.UpdateOptions{}); err != nil {
		return fmt.Errorf("report node status: %w", err)
	}
	n.standing.corrected(node)
	n.checkSize(updated)
	if !slices.Equal(addresses, updated.Status.Addresses) {
		return fmt.Errorf("report node status: another live node uses one of the addresses %v", addresses)
	}
	n.reported = time.Now()
	return nil
}

// checkSize says once how the size of this machine is accepted, if the cluster
// counts less of it than there is.
func (n *nodeReporter) checkSize(node *corev1.Node) {
	accept := ""
	if more := node.Annotations[wire.AnnotationReportedCapacity]; more != "" {
		accept = fmt.Sprintf("sheepctl annotate --overwrite node %s %s=%s", node.Name, wire.AnnotationAcceptedCapacity, more)
	}
	if accept != n.accept && accept != "" {
		n.logger.Warn("this machine has more capacity than the cluster has accepted; an administrator can accept it", "command", accept)
	}
	n.accept = accept
}

func (n *nodeReporter) syncLabels(ctx context.Context, node *corev1.Node) (*corev1.Node, error) {
	updated := node.DeepCopy()
	if updated.Labels == nil {
		updated.Labels = map[string]string{}
	}
	maps.Copy(updated.Labels, n.labels())
	if maps.Equal(updated.Labels, node.Labels) {
		return node, nil
	}
	updated, err := n.client.Update(ctx, updated, metav1.UpdateOptions{})
	if apierrors.IsForbidden(err) {
		// Only a new Node takes all labels of the configuration.
		if err.Error() != n.refused {
			n.refused = err.Error()
			n.logger.Warn("cannot update the Node's labels", "reason", err)
		}
		return node, nil
	}
	if err != nil {
		return nil, fmt.Errorf("label node: %w", err)
	}
	return updated, nil
}

// syncTunnel tells other nodes how this one is reached.
func (n *nodeReporter) syncTunnel(ctx context.Context, node *corev1.Node) (*corev1.Node, error) {
	offer := n.tunnel()
	if offer == "" || node.Annotations[wire.AnnotationTunnel] == offer {
		return node, nil // what an earlier run has said is true until this one knows better
	}
	updated := node.DeepCopy()
	metav1.SetMetaDataAnnotation(&updated.ObjectMeta, wire.AnnotationTunnel, offer)
	updated, err := n.client.Update(ctx, updated, metav1.UpdateOptions{})
	if apierrors.IsForbidden(err) { // by a server of an earlier version
		if err.Error() != n.unoffered {
			n.unoffered = err.Error()
			n.logger.Warn("cannot publish this node's WireGuard endpoint to nodes in other subnets", "reason", err)
		}
		return node, nil
	}
	if err != nil {
		return nil, fmt.Errorf("publish the WireGuard endpoint: %w", err)
	}
	return updated, nil
}

const reasonAgent = "ShepherdAgent"

// featureTokens tells the servers that pods here can have tokens of service accounts. They
// wait for all nodes to say so.
const featureTokens = "ServiceAccountTokens"

// status puts the machine's state into st and keeps the rest.
func (n *nodeReporter) status(st *corev1.NodeStatus) {
	if st.Capacity == nil {
		st.Capacity = corev1.ResourceList{}
	}
	if st.Allocatable == nil {
		st.Allocatable = corev1.ResourceList{}
	}
	clearHugePages(st.Capacity, st.Allocatable)
	maps.Copy(st.Capacity, n.machine.capacity)
	maps.Copy(st.Allocatable, n.machine.allocatable())
	st.Addresses = []corev1.NodeAddress{
		{Type: corev1.NodeInternalIP, Address: n.machine.address().String()},
		{Type: corev1.NodeHostName, Address: n.cfg.NodeName},
	}
	n.standing.answer(st)
	st.DaemonEndpoints.KubeletEndpoint.Port = int32(n.cfg.KubeletPort)
	st.NodeInfo = n.machine.info
	if sizes, err := n.images(); err != nil {
		n.logger.Warn("cannot list images for the Node status", "error", err)
	} else {
		st.Images = largestImages(sizes)
	}
	st.DeclaredFeatures = n.machine.features.declared()
	n.machine.features.describeRuntime(st)
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue, Reason: "KubeletReady", Message: "the agent is ready to run pods"}
	if err := n.problem(); err != nil {
		ready.Status, ready.Reason, ready.Message = corev1.ConditionFalse, "KubeletNotReady", err.Error()
	}
	n.problems.conditions(st, &ready)
	setNodeCondition(st, ready)
	for _, kind := range []corev1.NodeConditionType{corev1.NodeMemoryPressure, corev1.NodeDiskPressure, corev1.NodePIDPressure} {
		setNodeCondition(st, n.machine.pressure.condition(kind))
	}
}

// reportedImages is how many images a Node names. The scheduler looks only for large ones, and
// all other nodes get the list.
const reportedImages = 50

// largestImages lists the largest images, the first one first.
func largestImages(sizes map[string]int64) []corev1.ContainerImage {
	names := slices.SortedFunc(maps.Keys(sizes), func(a, b string) int {
		return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a, b))
	})
	var images []corev1.ContainerImage
	for _, name := range names[:min(len(names), reportedImages)] {
		images = append(images, corev1.ContainerImage{Names: []string{name}, SizeBytes: sizes[name]})
	}
	return images
}

// setNodeCondition keeps the times of a condition that has not changed.
func setNodeCondition(st *corev1.NodeStatus, c corev1.NodeCondition) {
	at := slices.IndexFunc(st.Conditions, func(o corev1.NodeCondition) bool { return o.Type == c.Type })
	c.LastTransitionTime = metav1.NewTime(time.Now().Truncate(time.Second))
	c.LastHeartbeatTime = c.LastTransitionTime
	if at < 0 {
		st.Conditions = append(st.Conditions, c)
		return
	}
	if old := st.Conditions[at]; old.Status == c.Status {
		c.LastTransitionTime, c.LastHeartbeatTime = old.LastTransitionTime, old.LastHeartbeatTime
	}
	st.Conditions[at] = c
}

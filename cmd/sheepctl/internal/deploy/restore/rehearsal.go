package restore

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// A rehearsal is a test restore on spare machines. If it fails, its marker stays, and a real restore of that backup
// would continue it: with the test's objects, and on the test's data. No flag tells the two apart. So a run that
// differs from a repetition continues a possible rehearsal only after an operator has confirmed that cluster.

// possibleRehearsal describes a first run that was not confirmed, and listed no worker of the original cluster.
type possibleRehearsal struct {
	// Began is by the first server's clock.
	Began time.Time `json:"began"`
	// Addresses are those of the listed machines.
	Addresses []string `json:"addresses"`
}

// promptRepetition is how long after the first run an added --confirm is no sign of another restore. That run advises
// the flag for what it could not take over, such as VIPs and CSI volumes.
const promptRepetition = time.Hour

// isRecent reports whether the first run began within promptRepetition. A large step of the clock makes it false.
func (r *possibleRehearsal) isRecent(now time.Time) bool {
	return now.Sub(r.Began).Abs() <= promptRepetition
}

// asRehearsal returns nil if this first run is certainly no rehearsal.
func (t *restore) asRehearsal() *possibleRehearsal {
	isOriginalWorker := func(m *oldMachine) bool {
		isNamesake := slices.Contains(t.released, m.Name)
		return m.Worker && t.isListed(m) && !isNamesake
	}
	if t.Confirm || slices.ContainsFunc(t.machines, isOriginalWorker) {
		return nil
	}
	r := &possibleRehearsal{Began: t.First().Host.Now()}
	for _, h := range t.Hosts {
		r.Addresses = append(r.Addresses, h.Address)
	}
	return r
}

// refuseRehearsal needs the first server, and must precede all changes to volumes and workers.
func (t *restore) refuseRehearsal(ctx context.Context) error {
	if !t.continued || t.decided.Rehearsal == nil {
		return nil
	}
	nodes, err := t.NodeList(ctx)
	if err != nil {
		return err
	}
	epoch, err := pending.Epoch(nodes)
	if err != nil || isConfirmed(nodes.Items, epoch) {
		return err
	}
	difference := t.differenceFromFirstRun(ctx, nodes.Items, epoch)
	if difference == "" {
		return ctx.Err()
	}
	first := t.First()
	return fmt.Errorf("the unfinished restore on %s, begun at %s, may be a test, and %s. Choose one:\n"+
		"  if it was a test, start over: delete %s on %[1]s\n"+
		"  if it is the real restore, keep its changes: run `sheepctl cluster confirm-restore` on %[1]s",
		first.Host.Label, t.decided.Rehearsal.Began.UTC().Format(time.RFC3339), difference,
		first.DataDir()+"/"+machine.RestoreMarker)
}

// differenceFromFirstRun returns a sign that this run is another restore than the first one, or "".
func (t *restore) differenceFromFirstRun(ctx context.Context, nodes []corev1.Node, epoch uint64) string {
	rehearsal := t.decided.Rehearsal
	if t.Confirm && !rehearsal.isRecent(t.First().Host.Now()) {
		return "this run would confirm it"
	}
	for _, h := range t.Hosts {
		agent := h.Services[layout.Agent]
		hasItsName := func(n corev1.Node) bool { return n.Name == agent.Name() }
		wasListed := slices.Contains(rehearsal.Addresses, h.Address)
		// An earlier repetition may have installed a blank machine.
		hasJoinedSince := slices.ContainsFunc(nodes, hasItsName) && !slices.ContainsFunc(t.saved.Nodes, hasItsName)
		if agent.Member() && !wasListed && !hasJoinedSince {
			return "this run adds the worker " + h.Label
		}
	}
	backups, err := t.x.AwaitCatalog(ctx)
	if err != nil {
		t.Say("warning: if the unfinished restore was a test, its volumes may be older than their backups, which cannot be listed: %v", err)
		return ""
	}
	isOfOriginal := func(b volumebackup.Backup) bool {
		return b.Cluster == t.backup.Header.ClusterID && replica.HistoryOf(b.Revision) != epoch
	}
	for _, b := range backups {
		if isOfOriginal(b) && b.Time.After(rehearsal.Began) {
			return fmt.Sprintf("the original cluster has made a backup of claim %s/%s since", b.Namespace, b.Claim)
		}
	}
	return ""
}

// isConfirmed reports whether an operator has confirmed the restore that began an epoch.
func isConfirmed(nodes []corev1.Node, epoch uint64) bool {
	return slices.ContainsFunc(nodes, func(n corev1.Node) bool {
		return n.Annotations[wire.AnnotationRestoreEpoch] == strconv.FormatUint(epoch, 10)
	})
}

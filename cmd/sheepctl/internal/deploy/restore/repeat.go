package restore

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
	"github.com/shepherd-project/shepherd/fsm"
)

// planRepetition continues unasked only if no user has changed the restored cluster, because those changes stay.
func (t *restore) planRepetition(ctx context.Context) error {
	first := t.First()
	startOver := fmt.Sprintf("To get the backup's state instead, delete %s/%s on %s", first.DataDir(), machine.RestoreMarker, first.Host.Label)
	if first.Config == "" { // its server has never run
		t.Yes = true
		return nil
	}
	now, err := stateOf(ctx, first)
	if err != nil {
		t.Cost("any change of the restored cluster since the first run stays, and its state cannot be read now (%v). %s", err, startOver)
		return ctx.Err()
	}
	changed := dialogue.Collect(backupcontent.Changes(t.backup.Store.View(), now.Store.View()), func(key fsm.Key) (string, bool) {
		return key.String(), !t.changesItself(key)
	})
	if len(changed) == 0 {
		t.Yes = true // the first run has asked
		return nil
	}
	t.Cost("these objects were created, changed or deleted since the first run, and stay so: %s. %s", dialogue.Some(changed), startOver)
	return nil
}

// changesItself reports whether the restore is a reason for an object to differ from the backup.
func (t *restore) changesItself(key fsm.Key) bool {
	if t.Rehearse && key.Resource == "configmaps" && key.Name == "kube-root-ca.crt" {
		return true
	}
	if slices.Contains(t.decided.Protected, key.String()) {
		return true
	}
	return slices.ContainsFunc(t.saved.Workloads, func(w succession.Workload) bool {
		isThis := w.Metadata.Namespace == key.Namespace && w.Metadata.Name == key.Name && strings.HasPrefix(key.Resource, w.Kind)
		return isThis && w.Repin(t.x.Successors()) != nil
	})
}

// stateOf reads all that a running server has. That stays in memory, because it has the CA's key.
func stateOf(ctx context.Context, s *machine.Service) (*backup.Backup, error) {
	body, err := rpc.Open(ctx, s.Host.HTTPClient().Do, rpc.Request{URL: "https://" + machine.AnyServer + backup.Path})
	if err != nil {
		return nil, fmt.Errorf("server %s: %w", s.Name(), err)
	}
	defer body.Close()
	return backup.ReadPlain(body)
}

// refuseUndeclaredTest is for an unfinished restore that v0.10.0 has begun, and has taken for a possible test. Such a
// cluster has recorded no switches. This needs the first server, and must precede all changes to volumes and workers.
func (t *restore) refuseUndeclaredTest(ctx context.Context) error {
	if t.decided.MayBeTest == nil {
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
	first := t.First()
	return fmt.Errorf("v0.10.0 has begun the unfinished restore on %s, which may be a test. Choose one:\n"+
		"  if it was a test, start over: delete %s on %[1]s\n"+
		"  if it is the real restore, keep its changes: run `sheepctl cluster confirm-restore` on %[1]s",
		first.Host.Label, first.DataDir()+"/"+machine.RestoreMarker)
}

// isConfirmed reports whether an operator has confirmed the restore that began an epoch.
func isConfirmed(nodes []corev1.Node, epoch uint64) bool {
	return slices.ContainsFunc(nodes, func(n corev1.Node) bool {
		return n.Annotations[wire.AnnotationRestoreEpoch] == strconv.FormatUint(epoch, 10)
	})
}

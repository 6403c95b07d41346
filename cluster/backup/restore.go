package backup

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/internal/mounts"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// RestoreConfig says where and as what a backup is restored.
type RestoreConfig struct {
	DataDir string
	// Name of the server that the directory becomes.
	Name string
	// Address that other servers shall reach it at; its start may change it.
	Address string
	// Epoch is the restore epoch to begin; zero means NextEpoch.
	Epoch uint64
	Now   time.Time
	// Rehearse makes another cluster with the backup's objects; see rehearsal.go.
	Rehearse bool
	// HoldVolumes begins volumemove.WaitUncompared, which the caller must end.
	HoldVolumes bool
	// LaterStates are those of the old servers. If it is nil, the servers that were set aside in DataDir are read.
	LaterStates []LaterState

	// isScratch keeps every object as it is, for a server that runs no controllers.
	isScratch bool
}

// Restored says what a restore has made.
type Restored struct {
	ClusterID   string
	ServerID    string
	Epoch       uint64
	Revision    uint64
	Protections Protections
}

// Restore makes an empty data directory that of the only server of the
// backup's cluster, with a new Raft ID, in a new restore epoch. The servers of
// the backup are left behind: they must join anew. The backup's store is used
// up. What it had written is removed when it fails, or, where it was cut off, by
// the next one.
func (b *Backup) Restore(cfg RestoreConfig) (*Restored, error) { return b.RestoreReleasing(cfg, nil) }

// RestoreReleasing is Restore, and lets other machines or keys take the names of these nodes.
func (b *Backup) RestoreReleasing(cfg RestoreConfig, nodes []string) (*Restored, error) {
	if err := mounts.Guard(cfg.DataDir, hclog.NewNullLogger()); err != nil { // the server's start logs the same
		return nil, err
	}
	if err := b.CheckKind(cfg.Rehearse); err != nil {
		return nil, err
	}
	return b.restore(cfg, nodes)
}

// CheckKind refuses to make a real cluster from what a rehearsal has saved.
func (b *Backup) CheckKind(rehearse bool) error {
	if original := b.Store.View().LastRestore().RehearsalOf; original != "" && !rehearse {
		return fmt.Errorf("a rehearsal has made this backup: restore one of the original cluster %s, or give --rehearse", original)
	}
	return nil
}

// RespondingServer returns a server of the backup's time that this machine can still reach.
func (b *Backup) RespondingServer(ctx context.Context) (_ wire.Server, found bool) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	responds := make([]bool, len(b.Servers))
	var asking sync.WaitGroup
	for i, s := range b.Servers {
		asking.Go(func() {
			dialer := tls.Dialer{Config: b.CA.RecognizingConfig()}
			if conn, err := dialer.DialContext(ctx, "tcp", s.Address); err == nil {
				responds[i] = true
				_ = conn.Close() // the handshake was the question
			}
		})
	}
	asking.Wait()
	if i := slices.Index(responds, true); i >= 0 {
		return b.Servers[i], true
	}
	return wire.Server{}, false
}

// restore also takes a scratch directory, whose mounts do not matter.
func (b *Backup) restore(cfg RestoreConfig, nodes []string) (_ *Restored, err error) {
	if b.Newer != nil {
		return nil, b.Newer
	}
	if err := pki.CheckName(cfg.Name); err != nil {
		return nil, fmt.Errorf("server name %q: %w", cfg.Name, err)
	}
	if _, _, err := net.SplitHostPort(cfg.Address); err != nil {
		return nil, fmt.Errorf("server address %q: %w", cfg.Address, err)
	}
	if cfg.Epoch == 0 {
		cfg.Epoch = consensus.NextEpoch(b.Header.Epoch, cfg.Now)
	}
	h, err := join.OpenHome(cfg.DataDir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, h.Close()) }()
	if !h.Empty() {
		return nil, fmt.Errorf("data directory %s already holds server %s: restore into an empty directory, or move that one away first", cfg.DataDir, h.ID())
	}
	ca := b.CA
	if cfg.Rehearse {
		if ca, err = pki.NewRehearsalCA(cfg.Now); err != nil {
			return nil, err
		}
	}
	out := &Restored{ClusterID: ca.ClusterID(), ServerID: consensus.NewServerID(cfg.Name), Epoch: cfg.Epoch}
	var old []string
	for _, s := range b.Servers {
		old = append(old, s.ID)
	}
	v := b.Store.View()
	index, term := v.Index()+1, max(v.Term(), 1)
	if err := consensus.BeginEpoch(b.Store, cfg.Epoch, index, term, b.Servers, true); err != nil {
		return nil, err
	}
	if !cfg.Rehearse && !cfg.isScratch { // a rehearsal's CA accepts no credential of the original
		if out.Protections, index, err = b.keepProtections(cfg, index, term); err != nil {
			return nil, err
		}
		ca = cmp.Or(out.Protections.ca, ca)
	}
	if index, err = b.releaseNodes(nodes, index, term); err != nil {
		return nil, err
	}
	if b.retarget != nil {
		index++
		if err := b.storePolicy(index, term, cfg.Now); err != nil {
			return nil, fmt.Errorf("change the target of the backup schedule: %w", err)
		}
	}
	if index, err = b.record(cfg, ca, out.Protections, nodes, index, term); err != nil {
		return nil, err
	}
	index++
	if err := markUnconfirmed(b.Store, index, term); err != nil {
		return nil, err
	}
	keys := seal.Begin(cfg.Now) // the backup's own seal is another; nothing is left that the old keys open
	out.Revision = b.Store.View().Revision()
	self := wire.Server{ID: out.ServerID, Name: cfg.Name, Address: cfg.Address}
	return out, h.Restore(ca, keys, self, old, func() error { return b.writeRaft(cfg, keys, self.ID, index, term) })
}

// record writes fsm.LastRestoreKey, and changes the objects that must not act as they are. It returns the index of the state.
func (b *Backup) record(cfg RestoreConfig, ca *pki.CA, p Protections, released []string, index, term uint64) (uint64, error) {
	if cfg.isScratch {
		return index, nil
	}
	e := b.edit()
	restore := fsm.Restore{Version: 1, Epoch: cfg.Epoch, Time: cfg.Now.UTC(), Saved: b.Header.Created}
	restore.RehearsalOf = e.view.LastRestore().RehearsalOf
	if cfg.Rehearse {
		restore.RehearsalOf = cmp.Or(restore.RehearsalOf, b.Header.ClusterID)
		e.detachFromOriginal(restore.RehearsalOf)
	} else {
		e.removePods(func(pod *corev1.Pod) bool { return wouldStartJob(pod, released) })
	}
	e.markUncompared(cfg.HoldVolumes)
	past, err := readLineage(e.view.Get(fsm.LastRestoreKey), e.view.Revision())
	if err != nil {
		return 0, err
	}
	own := branch{Epoch: cfg.Epoch, From: positionOf(b.Header.Revision), Until: past.end, Read: p.read}
	data, err := json.Marshal(restoreRecord{Restore: restore, Branches: append(past.branches, own)})
	if err != nil {
		return 0, err
	}
	e.put(fsm.LastRestoreKey, data)
	if err := e.settleCA(ca, p.isExposed, cfg.Now); err != nil {
		return 0, err
	}
	return e.apply(b.Store, index, term)
}

// settleCA makes the state name the CA that the restored server has. A replacement that was in progress ends.
func (e *stateEdit) settleCA(ca *pki.CA, retiresPassphrase bool, now time.Time) error {
	data, err := join.RestoredCARecord(ca, retiresPassphrase, now)
	switch {
	case data != nil:
		e.put(join.CAKey, data)
	case e.view.Get(join.CAKey) != nil:
		e.remove(join.CAKey)
	}
	return err
}

// markUncompared also removes the marks of a backup that was made during a restore.
func (e *stateEdit) markUncompared(holds bool) {
	rewrite(e, "persistentvolumes", func(v *corev1.PersistentVolume) bool {
		wasMarked := volumemove.WaitOf(v).Has(volumemove.WaitUncompared)
		volumemove.WaitUncompared.End().Apply(v)
		if holds && resource.IsLocalData(v) && v.Status.Phase == corev1.VolumeBound {
			volumemove.Wait{Reason: volumemove.WaitUncompared}.Begin(v).Apply(v)
			return true
		}
		return wasMarked
	})
}

// wouldStartJob reports whether a Job's pod would start although Jobs are held: it has no node yet, or a blank machine
// takes the name of its node. Its Job creates it again after the confirmation.
func wouldStartJob(pod *corev1.Pod, released []string) bool {
	owner := metav1.GetControllerOfNoCopy(pod)
	isOfJob := owner != nil && owner.APIVersion == "batch/v1" && owner.Kind == "Job"
	return isOfJob && (pod.Spec.NodeName == "" || slices.Contains(released, pod.Spec.NodeName))
}

// markUnconfirmed writes fsm.RestoreKey. The state of an unconfirmed cluster has one already.
func markUnconfirmed(store *fsm.Store, index, term uint64) error {
	op := fsm.Op{Verb: fsm.Create, Key: fsm.RestoreKey, UID: string(uuid.NewUUID()), Data: fmt.Appendf(nil, `{"version":1,"epoch":%d}`, store.View().Epoch())}
	if o := store.View().Get(op.Key); o != nil {
		op.Verb, op.UID = fsm.Update, o.UID
	}
	if err := applyOps(store, index, term, op); err != nil {
		return fmt.Errorf("mark the cluster as unconfirmed: %w", err)
	}
	return nil
}

// applyOps changes a state as a log entry would.
func applyOps(store *fsm.Store, index, term uint64, ops ...fsm.Op) error {
	cmd := fsm.Command{Term: term, Ops: ops}
	if now := store.View().Time(); !now.IsZero() {
		cmd.Time = now.UnixNano()
	}
	applied := store.Apply(&raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: fsm.EncodeEntry([]fsm.Command{cmd})})
	if results, ok := applied.([]fsm.Result); !ok || len(results) != 1 || results[0].Code != fsm.OK {
		return fmt.Errorf("the command was refused: %+v", applied)
	}
	return nil
}

// writeRaft writes a log without entries and a snapshot of the state, in which
// the server is the only voter.
func (b *Backup) writeRaft(cfg RestoreConfig, keys seal.Keys, id string, index, term uint64) (err error) {
	kept := storage.DefaultConfig()
	kept.DataDir = cfg.DataDir
	files, err := storage.Open(&kept, id, hclog.NewNullLogger())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, files.Close()) }()
	if err := files.Stable.SetUint64([]byte("CurrentTerm"), term); err != nil {
		return fmt.Errorf("write the term: %w", err)
	}
	address, transport := raft.NewInmemTransport(raft.ServerAddress(cfg.Address)) // for its encoding of addresses
	defer func() { err = errors.Join(err, transport.Close()) }()
	one := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(id), Address: address}}}
	sink, err := files.Snapshots.Create(raft.SnapshotVersionMax, index, term, one, 1, transport)
	if err != nil {
		return storage.Explain("write a snapshot into", cfg.DataDir, err)
	}
	snap, err := b.Store.Snapshot()
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	defer snap.Release()
	key, _ := keys.Newest()
	return (seal.NewSnapshot(snap, key)).Persist(sink) // closes it, or cancels it
}

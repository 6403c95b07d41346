package backup

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// scratchPrefix begins the name of a copy that is being read. Like a server that was set aside, it is erased with the machine's credentials.
const scratchPrefix = "server-reading-"

// LaterState is the part of an old server's state from which a restore learns what was revoked. It has the CA's key.
type LaterState struct {
	// Source says whose state it is, for messages.
	Source string `json:"source"`
	// Machine tells the disks of different servers apart.
	Machine string `json:"machine,omitempty"`
	// IsLive says that a running cluster has sent the state, which therefore had every committed change.
	IsLive bool `json:"isLive,omitempty"`
	// CA is encoded with its key. The key proves that the state is a server's.
	CA []byte `json:"ca"`
	// Problem is why the rest is unknown.
	Problem string `json:"problem,omitempty"`

	Epoch    uint64       `json:"epoch"`
	Term     uint64       `json:"term"`
	Revision uint64       `json:"revision"`
	Time     time.Time    `json:"time"`
	Restore  fsm.Restore  `json:"restore"`
	Objects  []fsm.Object `json:"objects"`
	// Ends are those of the namespaces that were deleted in its epoch. A live state has none.
	Ends []NamespaceEnd `json:"ends,omitempty"`
}

// LoadLaterStates reads a file with the JSON of a list.
func LoadLaterStates(path string) (states []LaterState, _ error) {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &states)
	}
	if err != nil {
		return nil, fmt.Errorf("read the states of the old servers: %w", err)
	}
	return states, nil
}

// Err returns nil unless the state has a Problem.
func (s LaterState) Err() error {
	if s.Problem == "" {
		return nil
	}
	return errors.New(input.OneLine("the old server's data in " + s.Source + " cannot be read: " + s.Problem))
}

// compare orders two states as Raft orders logs.
func (s LaterState) compare(other LaterState) int {
	return cmp.Or(cmp.Compare(s.Epoch, other.Epoch), cmp.Compare(s.Term, other.Term), cmp.Compare(s.Revision, other.Revision))
}

// protectingResources have the objects that a LaterState needs.
var protectingResources = []string{
	pki.TokenResource, fsm.ReservationResource, fsm.LastRestoreKey.Resource, Resource,
	clusterRoleBindings, roleBindings, serviceAccounts, secrets, namespaces,
}

// protectingObjects leaves out the Secrets that cannot be tokens.
func protectingObjects(view *fsm.View) (objects []fsm.Object) {
	for _, groupResource := range slices.Compact(slices.Sorted(slices.Values(protectingResources))) {
		for o := range view.List(groupResource, "") {
			if groupResource != secrets || bytes.Contains(o.Data, []byte(corev1.SecretTypeServiceAccountToken)) {
				objects = append(objects, *o)
			}
		}
	}
	return objects
}

func laterStateOf(source string, ca *pki.CA, view *fsm.View) LaterState {
	return LaterState{
		Source: source, CA: ca.Settled().Encode(),
		Epoch: view.Epoch(), Term: view.Term(), Revision: view.Revision(), Time: view.Time(),
		Restore: view.LastRestore(), Objects: protectingObjects(view),
	}
}

// AsLaterState is for the backup that a running server has just sent.
func (b *Backup) AsLaterState() LaterState {
	s := laterStateOf("server "+b.Header.Server, b.CA, b.Store.View())
	s.IsLive = true
	return s
}

// OldServers names the data of a cluster's servers on one machine.
type OldServers struct {
	ClusterID, DataDir string
	// Files are those of the server in DataDir itself. Without any, only the servers that were set aside are read.
	Files []string
	// The last states of these Namespaces are read too, if they were deleted since Revision.
	Namespaces []string
	Revision   uint64
}

// Read returns the last state of each server. It changes none of their files.
func (o OldServers) Read() (states []LaterState, _ error) {
	if len(o.Files) > 0 {
		states = o.appendState(states, o.DataDir, o.Files)
	}
	parent := filepath.Join(o.DataDir, "set-aside")
	entries, err := os.ReadDir(parent)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries {
		if name := entry.Name(); strings.HasPrefix(name, "server-") && !strings.HasPrefix(name, scratchPrefix) {
			states = o.appendState(states, filepath.Join(parent, name), []string{"."})
		}
	}
	return states, nil
}

// appendState skips a directory that has no server of the cluster.
func (o OldServers) appendState(states []LaterState, dir string, files []string) []LaterState {
	ca, err := pki.LoadCA(filepath.Join(dir, "pki"))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return states
	case err != nil:
		return append(states, LaterState{Source: dir, Problem: err.Error()})
	case ca.ClusterID() != o.ClusterID:
		return states
	case !ca.CanIssue():
		return append(states, LaterState{Source: dir, Problem: "the key of its CA is missing"})
	}
	view, err := o.replayCopy(dir, files)
	if err != nil {
		return append(states, LaterState{Source: dir, CA: ca.Settled().Encode(), Problem: err.Error()})
	}
	state := laterStateOf(dir, ca, view)
	state.Ends = o.readEnds(view)
	return append(states, state)
}

// replayCopy works in a scratch directory, because opening a log may change it.
func (o OldServers) replayCopy(dir string, files []string) (_ *fsm.View, err error) {
	parent := filepath.Join(o.DataDir, "set-aside")
	if err := os.Mkdir(parent, 0o700); err == nil {
		defer os.Remove(parent) // it stays if another command has used it meanwhile
	}
	scratch, err := os.MkdirTemp(parent, scratchPrefix)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	if err := os.CopyFS(scratch, selection{os.DirFS(dir), files}); err != nil {
		return nil, err
	}
	return readLastState(scratch)
}

// selection lists only some entries at the top of a file system. "." selects all.
type selection struct {
	fs.FS
	names []string
}

func (s selection) ReadDir(name string) ([]fs.DirEntry, error) {
	entries, err := fs.ReadDir(s.FS, name)
	if name != "." || slices.Contains(s.names, ".") {
		return entries, err
	}
	return slices.DeleteFunc(entries, func(e fs.DirEntry) bool { return !slices.Contains(s.names, e.Name()) }), err
}

// readLastState returns the state after the last entry of a stopped server's log, acknowledged or not.
func readLastState(dir string) (last *fsm.View, err error) {
	h, err := join.OpenHome(dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, h.Close()) }()
	cfg, logger := storage.DefaultConfig(), hclog.NewNullLogger()
	cfg.DataDir = dir
	files, err := storage.Open(&cfg, h.ID(), logger)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, files.Close()) }()

	store := fsm.New(fsm.DefaultConfig())
	machine := &epochMachine{Store: store, keys: h.Keys, begin: func() error {
		if err := store.Err(); err != nil {
			return err
		}
		last = store.View()
		return errors.New("no snapshot is needed")
	}}
	config := raft.DefaultConfig()
	config.LocalID, config.Logger = raft.ServerID(h.ID()), logger
	address, transport := raft.NewInmemTransport("")
	defer func() { err = errors.Join(err, transport.Close()) }()
	one := raft.Configuration{Servers: []raft.Server{{ID: config.LocalID, Address: address}}}
	err = raft.RecoverCluster(config, machine, files.Log, files.Stable, files.Snapshots, transport, one)
	if last == nil {
		return nil, fmt.Errorf("replay its log: %w", err)
	}
	return last, nil
}

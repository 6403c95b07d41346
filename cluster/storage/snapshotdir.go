package storage

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// The files of one snapshot. raft.FileSnapshotStore writes the first two, and has a checksum
// of the state only. Snapshots of earlier builds lack the third.
const (
	stateFile   = "state.bin"
	metaFile    = "meta.json"
	metaSumFile = "meta.crc"
	// unfinished is the suffix of a snapshot's directory while it is written.
	unfinished = ".tmp"
)

// snapshotDir is a raft.FileSnapshotStore that verifies metadata too, and leaves no
// half-written snapshot behind. Safe for concurrent use.
type snapshotDir struct {
	store  *raft.FileSnapshotStore
	path   string
	opened fs.FileInfo // nil if it is only read
}

func openSnapshotDir(dataDir string, kept int, logger hclog.Logger) (*snapshotDir, error) {
	store, err := raft.NewFileSnapshotStoreWithLogger(dataDir, kept, logger.Named("snapshot"))
	if err != nil {
		return nil, Explain("open snapshots in", dataDir, err)
	}
	d := &snapshotDir{store: store, path: filepath.Join(dataDir, SnapshotDir)}
	d.opened, err = os.Stat(d.path)
	return d, err
}

var errOtherDisk = errors.New("it is no longer on the same file system: mount that again")

// checkDisk fails if a mount has changed on the directory itself. Its snapshots are then not
// lost, and a new one would be: after it has allowed the log to be truncated.
func (d *snapshotDir) checkDisk() error {
	now, err := os.Stat(d.path)
	if err == nil && d.opened != nil && !sameDevice(d.opened, now) {
		return Explain("use", d.path, errOtherDisk)
	}
	return nil // the caller's own access reports err
}

// sweep removes the half-written snapshots whose names begin with the prefix.
func (d *snapshotDir) sweep(prefix string) error {
	entries, err := os.ReadDir(d.path)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) && strings.HasSuffix(e.Name(), unfinished) {
			err = errors.Join(err, os.RemoveAll(filepath.Join(d.path, e.Name())))
		}
	}
	return err
}

// names lists the finished snapshots, newest first, with what their names say: ID, term and index.
func (d *snapshotDir) names() ([]*raft.SnapshotMeta, error) {
	if err := d.checkDisk(); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(d.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var list []*raft.SnapshotMeta
	for _, e := range entries {
		m, at := &raft.SnapshotMeta{ID: e.Name()}, int64(0)
		if n, _ := fmt.Sscanf(m.ID, "%d-%d-%d", &m.Term, &m.Index, &at); n == 3 && filepath.Ext(m.ID) == "" {
			list = append(list, m)
		}
	}
	slices.SortFunc(list, func(a, b *raft.SnapshotMeta) int {
		return cmp.Or(cmp.Compare(b.Term, a.Term), cmp.Compare(b.Index, a.Index), cmp.Compare(b.ID, a.ID))
	})
	return list, nil
}

func metaSum(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64) []byte {
	text := fmt.Appendf(nil, "%d %d %d %d", version, index, term, at)
	for _, s := range c.Servers {
		text = fmt.Appendf(text, " %d %q %q", s.Suffrage, s.ID, s.Address)
	}
	return []byte(hex.EncodeToString(trailer(text)[len(sumMagic):]) + "\n")
}

// meta reads and verifies a snapshot's metadata.
func (d *snapshotDir) meta(id string) (*raft.SnapshotMeta, error) {
	dir := filepath.Join(d.path, id)
	path, m := filepath.Join(dir, metaFile), new(raft.SnapshotMeta)
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, m)
	}
	if err == nil && (m.ID != id || m.Version != raft.SnapshotVersionMax || !strings.HasPrefix(id, fmt.Sprintf("%d-%d-", m.Term, m.Index))) {
		err = errors.New("it does not describe this snapshot")
	}
	if err != nil {
		return nil, Blame(path, err)
	}
	sum, err := os.ReadFile(filepath.Join(dir, metaSumFile))
	if err == nil && !bytes.Equal(sum, metaSum(m.Version, m.Index, m.Term, m.Configuration, m.ConfigurationIndex)) {
		return nil, Blame(path, fmt.Errorf("it does not match %s", metaSumFile))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, Blame(filepath.Join(dir, metaSumFile), err)
	}
	return m, nil
}

// List returns the snapshots whose metadata is sound, newest first.
func (d *snapshotDir) List() ([]*raft.SnapshotMeta, error) {
	names, err := d.names()
	var list []*raft.SnapshotMeta
	for _, name := range names {
		if m, err := d.meta(name.ID); err == nil {
			list = append(list, m)
		} else if !errors.Is(err, ErrDamaged) {
			return nil, err
		}
	}
	return list, err
}

// checkNewest returns a *Damage if List leaves out the newest snapshot.
func (d *snapshotDir) checkNewest() error {
	names, err := d.names()
	if err == nil && len(names) > 0 {
		_, err = d.meta(names[0].ID)
	}
	return err
}

// Open verifies a snapshot, and opens its state.
func (d *snapshotDir) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m, err := d.meta(id)
	if err != nil {
		return nil, nil, err
	}
	path := filepath.Join(d.path, id, stateFile)
	info, err := os.Stat(path)
	if err == nil && info.Size() != m.Size {
		err = fmt.Errorf("it has %d bytes, and %s says %d", info.Size(), metaFile, m.Size)
	}
	var state io.ReadCloser
	if err == nil {
		_, state, err = d.store.Open(id)
	}
	if err != nil {
		return nil, nil, Blame(path, err)
	}
	return m, state, nil
}

// scrub reads all snapshots from the disk. verify, if not nil, is given each state.
func (d *snapshotDir) scrub(verify func(io.Reader) error) (sound []*raft.SnapshotMeta, bad []*Damage, err error) {
	names, err := d.names()
	if err != nil {
		return nil, nil, err
	}
	for _, name := range names {
		dir := filepath.Join(d.path, name.ID)
		dropCache(filepath.Join(dir, stateFile))
		m, state, err := d.Open(name.ID)
		if err == nil && verify != nil {
			err = Blame(filepath.Join(dir, stateFile), verify(state))
		}
		if state != nil {
			err = errors.Join(err, state.Close())
		}
		if err == nil {
			sound = append(sound, m)
		} else if now, _ := d.names(); !d.reaped(now, name, err, len(sound) > 0) { // without names, it counts as there
			if err := collect(&bad, err); err != nil {
				return nil, nil, err
			}
		}
	}
	return sound, bad, nil
}

// reaped reports whether err comes from the store's removal of an old snapshot. What a crash
// has left of one is taken for that too, and is removed once it is surplus: a newer one has been verified.
func (d *snapshotDir) reaped(names []*raft.SnapshotMeta, m *raft.SnapshotMeta, err error, surplus bool) bool {
	if !errors.Is(err, fs.ErrNotExist) {
		return false
	}
	superseded := len(names) > 0 && names[0].ID != m.ID && names[0].Index >= m.Index
	if !superseded {
		return false
	}
	if !surplus {
		return true
	}
	return os.RemoveAll(filepath.Join(d.path, m.ID)) == nil
}

// remove removes the snapshots that the damaged files belong to.
func (d *snapshotDir) remove(bad []*Damage) (err error) {
	for _, b := range bad {
		if dir := filepath.Dir(b.Path); filepath.Dir(dir) == d.path {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}
	return err
}

// Create begins a snapshot.
func (d *snapshotDir) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport) (raft.SnapshotSink, error) {
	if err := d.checkDisk(); err != nil {
		return nil, err
	}
	sink, err := d.store.Create(v, index, term, c, at, t)
	if err != nil {
		return nil, errors.Join(err, d.sweep(fmt.Sprintf("%d-%d-", term, index)))
	}
	s := &sweptSink{SnapshotSink: sink, dir: filepath.Join(d.path, sink.ID()+unfinished)}
	if err := writeSynced(filepath.Join(s.dir, metaSumFile), metaSum(v, index, term, c, at)); err != nil {
		return nil, errors.Join(err, s.Cancel())
	}
	return s, nil
}

func writeSynced(path string, data []byte) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Sync(), f.Close())
}

// sweptSink removes its directory when it ends unfinished. Raft's own sink leaves it on a full disk.
type sweptSink struct {
	raft.SnapshotSink
	dir   string
	dirty int // bytes written since the last writeback
}

// writebackBytes is how much of a snapshot collects in the page cache. If its final fsync had to
// write all of it, the log's writes would wait for seconds.
const writebackBytes = 8 << 20

// Write appends to the snapshot.
func (s *sweptSink) Write(p []byte) (int, error) {
	n, err := s.SnapshotSink.Write(p)
	if s.dirty += n; s.dirty >= writebackBytes {
		s.dirty = 0
		writeBack(filepath.Join(s.dir, stateFile))
	}
	return n, err
}

// Close finishes the snapshot.
func (s *sweptSink) Close() error { return errors.Join(s.SnapshotSink.Close(), os.RemoveAll(s.dir)) }

// Cancel drops the snapshot.
func (s *sweptSink) Cancel() error { return errors.Join(s.SnapshotSink.Cancel(), os.RemoveAll(s.dir)) }

// Package backup saves the whole cluster into one file, also on a schedule, restores it into an empty data
// directory, and lets a server go on alone whose majority is lost for good.
//
// A restore and a recovery both begin a new restore epoch: every revision after it is
// higher than all before, and the servers that were left behind hear of it when they
// come back, and set their logs aside.
package backup

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// Path gives a plain backup of the cluster to an administrator.
const Path = wire.PathPrefix + "backup"

// clusterKeys is what a blank machine needs beside the state.
type clusterKeys struct {
	CA      string        `json:"ca"`
	CAKey   string        `json:"caKey"`
	Servers []wire.Server `json:"servers"` // of that time; none may come back
	// Trust is the whole CA, unless that is plain. It has CA and CAKey too.
	Trust string `json:"trust,omitempty"`
}

// Backup is a backup that was read and found whole.
type Backup struct {
	Header  Header
	CA      *pki.CA
	Servers []wire.Server
	// Store holds the state, under nobody's Raft.
	Store *fsm.Store
	// Newer says why only a newer release can restore the backup, or is nil. If this
	// release cannot even read the state's format, Store is empty and halted.
	Newer error

	retarget *Change // see SetOrigin
}

// Counts says how many objects there are of each kind, internal ones included.
func (b *Backup) Counts() map[string]int {
	counts := map[string]int{}
	for o := range b.Store.View().All() {
		counts[o.Key.Resource]++
	}
	return counts
}

// Cluster is what backups need of the cluster's node.
type Cluster interface {
	Leadership() (term uint64, leading bool)
	ReadIndex(context.Context) error
	Now() time.Time
	Servers() []wire.Server
}

// Source makes backups of a running server. Safe for concurrent use.
type Source struct {
	CA      *pki.CA
	Store   *fsm.Store
	Cluster Cluster
	Name    string
	Logger  hclog.Logger
}

// Take reads the state, as new as everything acknowledged before, and returns
// what writes it down as a backup, sealed unless the passphrase is empty.
func (s *Source) Take(ctx context.Context) (Header, func(w io.Writer, passphrase []byte) error, error) {
	h, body, err := s.take(ctx)
	if err != nil {
		return h, nil, err
	}
	return h, func(w io.Writer, passphrase []byte) error { return write(w, h, passphrase, body) }, nil
}

// take is Take with a function that writes the plain body, the same at each call.
func (s *Source) take(ctx context.Context) (Header, func(io.Writer) error, error) {
	if err := s.Cluster.ReadIndex(ctx); err != nil {
		return Header{}, nil, fmt.Errorf("take a backup: the cluster is unavailable: %w", err)
	}
	view := s.Store.View()
	h := Header{ClusterID: s.CA.ClusterID(), Server: s.Name, Created: s.Cluster.Now().UTC(), Revision: view.Revision(), Epoch: view.Epoch()}
	ca := s.CA.Established()
	saved := clusterKeys{CA: string(ca.CertPEM()), CAKey: string(ca.KeyPEM()), Servers: s.Cluster.Servers()}
	if !ca.IsPlain() {
		saved.Trust = string(ca.Encode())
	}
	keys, err := json.Marshal(saved)
	if err != nil {
		return h, nil, fmt.Errorf("take a backup: %w", err)
	}
	return h, func(w io.Writer) error {
		if _, err := w.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(keys))), keys...)); err != nil {
			return err
		}
		return view.Export(w)
	}, nil
}

// content takes a backup for a target.
func (s *Source) content(ctx context.Context, passphrase []byte) (*content, error) {
	h, body, err := s.take(ctx)
	if err != nil {
		return nil, err
	}
	head, key, err := newHead(h, passphrase)
	if err != nil {
		return nil, err
	}
	c := &content{name: nameOf(h), passphrase: passphrase, write: func(w io.Writer) error { return writeAfter(w, head, key, body) }}
	return c, c.measure(ctx)
}

// Send sends a plain backup over the administrator's TLS connection: who
// asked seals it, so that the passphrase stays with them.
func (s *Source) Send(w http.ResponseWriter, r *http.Request) error {
	h, write, err := s.Take(r.Context())
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	if err := write(w, nil); err != nil {
		s.Logger.Warn("backup download was interrupted", "remote", r.RemoteAddr, "error", err)
		panic(http.ErrAbortHandler) // the receiver must see a broken answer
	}
	s.Logger.Info("backup downloaded", "remote", r.RemoteAddr, "revision", h.Revision)
	return nil
}

// Copy copies a plain backup from a stream and seals it with the
// passphrase, unless that is empty.
func Copy(w io.Writer, r io.Reader, passphrase []byte) error {
	_, err := read(r, nil, func(_ Header, header json.RawMessage, body io.Reader) error {
		return write(w, header, passphrase, func(w io.Writer) error {
			_, err := io.Copy(w, body)
			return err
		})
	})
	return err
}

// Save writes a backup to a file, readable by its owner alone, reads it
// back and only then gives it its name: the file is whole, or as it was. It also saves
// the backup of a newer release: see Backup.Newer.
func Save(path string, passphrase []byte, write func(io.Writer) error) (b *Backup, err error) {
	err = saveFile(path, func(f *os.File) error { return write(f) }, func(temp string) (err error) {
		b, err = open(temp, passphrase)
		return err
	})
	if err != nil {
		return nil, err
	}
	return b, nil
}

// saveFile gives a new file its name once verify has accepted it.
func saveFile(path string, write func(*os.File) error, verify func(temp string) error) (err error) {
	dir := filepath.Dir(path)
	f, err := atomicfile.Create(path, 0o600)
	if err != nil {
		return storage.Explain("write a backup into", dir, err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Discard())
		}
	}()
	if err := write(f.File); err != nil {
		return err
	}
	if err := f.Sync(); err != nil {
		return storage.Explain("write", f.Name(), err)
	}
	if err := verify(f.Name()); err != nil {
		return fmt.Errorf("verify the backup: %w", err)
	}
	if err := f.Commit(); err != nil {
		return storage.Explain("write", path, err)
	}
	if err := atomicfile.SyncDir(dir); err != nil {
		return storage.Explain("sync", dir, err)
	}
	return nil
}

// ReadHeader checks a file's checksum and returns its header, which
// needs no passphrase.
func ReadHeader(path string) (Header, error) {
	f, err := os.Open(path)
	if err != nil {
		return Header{}, fmt.Errorf("read backup: %w", err)
	}
	defer f.Close()
	h, err := read(f, nil, nil)
	if err != nil {
		return h, fmt.Errorf("read backup %s: %w", path, err)
	}
	return h, nil
}

// Open reads and checks a whole backup: its checksum first, then every
// sealed part, the keys, and the state with its own checksum and hash.
func Open(path string, passphrase []byte) (*Backup, error) {
	b, err := open(path, passphrase)
	if err == nil && b.Newer != nil {
		return nil, fmt.Errorf("read backup %s: %w", path, b.Newer)
	}
	return b, err
}

// open is Open that checks the backup of a newer release as far as this one can.
func open(path string, passphrase []byte) (*Backup, error) {
	if _, err := ReadHeader(path); err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("read backup: %w", err)
	}
	defer f.Close()
	b, err := load(f, passphrase)
	if err != nil {
		return nil, fmt.Errorf("read backup %s: %w", path, err)
	}
	return b, nil
}

// ReadPlain reads a backup as a server sends it from Path.
func ReadPlain(r io.Reader) (*Backup, error) {
	b, err := load(r, nil)
	if err != nil {
		return nil, err
	}
	return b, b.Newer
}

func load(r io.Reader, passphrase []byte) (_ *Backup, err error) {
	cfg := fsm.DefaultConfig()
	cfg.Level = math.MaxUint8 // reading a state applies no command
	b := &Backup{Store: fsm.New(cfg)}
	b.Header, err = read(r, passphrase, b.read)
	return b, err
}

func (b *Backup) read(h Header, _ json.RawMessage, r io.Reader) error {
	if h.Namespace != "" {
		return fmt.Errorf("it has only the deleted namespace %s, and no cluster: use `sheepctl backup restore-namespace`", h.Namespace)
	}
	var size [4]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return asDamage(err)
	}
	n := binary.BigEndian.Uint32(size[:])
	if n > maxKeys {
		return fmt.Errorf("%w: keys of %d bytes", ErrDamaged, n)
	}
	text := make([]byte, n)
	if _, err := io.ReadFull(r, text); err != nil {
		return asDamage(err)
	}
	var keys clusterKeys
	err := json.Unmarshal(text, &keys)
	if err == nil {
		b.CA, err = pki.ParseCA([]byte(keys.CA), []byte(keys.CAKey))
	}
	if err == nil && keys.Trust != "" {
		b.CA, err = pki.DecodeCA([]byte(keys.Trust))
	}
	if err != nil {
		return fmt.Errorf("%w: its keys: %w", ErrDamaged, err)
	}
	if !b.CA.CanIssue() || b.CA.ClusterID() != h.ClusterID {
		return fmt.Errorf("%w: its keys are not those of cluster %s", ErrDamaged, h.ClusterID)
	}
	b.Servers = keys.Servers
	err = b.Store.Restore(io.NopCloser(r))
	if errors.Is(err, fsm.ErrUnknownVersion) {
		b.Newer = err
		_, err = io.Copy(io.Discard, r) // authenticates the remaining chunks
		return err
	}
	if err != nil {
		return asDamage(err)
	}
	if level := b.Store.View().Level(); level > fsm.Level {
		b.Newer = fsm.TooOld("the cluster's state is", uint64(level), fsm.Level)
	}
	if v := b.Store.View(); v.Revision() != h.Revision || v.Epoch() != h.Epoch {
		return fmt.Errorf("%w: its header says revision %d, its state is at %d", ErrDamaged, h.Revision, v.Revision())
	}
	return nil
}

// asDamage keeps the errors that say what to do, and calls others damage.
func asDamage(err error) error {
	if errors.Is(err, ErrPassphrase) || errors.Is(err, ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

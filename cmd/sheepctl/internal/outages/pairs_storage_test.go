//go:build linux

package outages

import (
	"bytes"
	"cmp"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/scrypt"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/simnode"
	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
)

// rowStore is the database of the pairs, and a simnode.Storage. A row is its pod's name and the time.
// The simulated DRBD keeps no files, so the rows of a replicated volume are kept here.
type rowStore struct {
	lab *lab

	mu           sync.Mutex
	acknowledged []string
	snapshots    map[string]string // by ID
	replicated   map[string]string // by volume
	// latest has the rows that each pod's claim has last had in a local volume, from which a conversion copies.
	latest map[string]string
	// seen has the rows that each pod has had after its last write.
	seen map[string]string
}

func newRowStore(l *lab) *rowStore {
	return &rowStore{
		lab: l, snapshots: map[string]string{}, replicated: map[string]string{},
		latest: map[string]string{}, seen: map[string]string{},
	}
}

// rowsIn is "" for a directory without rows.
func (s *rowStore) rowsIn(dir string) string {
	text, err := os.ReadFile(filepath.Join(dir, "rows"))
	if !errors.Is(err, fs.ErrNotExist) {
		s.lab.check(err)
	}
	return string(text)
}

func putRows(dir, rows string) error {
	return os.WriteFile(filepath.Join(dir, "rows"), []byte(rows), 0o600)
}

// write adds a row through a pod's own mount. volume is the one that its claim has now.
func (s *rowStore) write(m *machine, p simnode.Process, volume *corev1.PersistentVolume) {
	s.mu.Lock()
	defer s.mu.Unlock()
	row := fmt.Sprint(p.Name, "@", time.Now().UnixMilli())
	mounts := filepath.Join(s.lab.dir, m.name, "run", "volumes", p.UID)
	if _, err := os.Lstat(filepath.Join(mounts, ".local", "data")); err == nil {
		s.seen[p.Name] = s.rowsIn(mounts+"/data") + row + "\n"
		s.latest[p.Name] = s.seen[p.Name]
		s.lab.check(putRows(mounts+"/data", s.seen[p.Name]))
	} else if replica.Is(volume) {
		s.seen[p.Name] = cmp.Or(s.replicated[volume.Name], s.latest[p.Name]) + row + "\n"
		s.replicated[volume.Name] = s.seen[p.Name]
	} else {
		return // a restored cluster has forgotten its replicated volume
	}
	s.acknowledged = append(s.acknowledged, row)
}

// volumesLocked returns the rows of all volumes on machines that are on.
func (s *rowStore) volumesLocked() map[string]string {
	rows := map[string]string{}
	for _, m := range s.lab.allMachines() {
		if !m.IsOn() {
			continue
		}
		dirs, err := filepath.Glob(m.VolumeDir("../*-volumes/pvc-*"))
		s.lab.check(err)
		for _, dir := range dirs {
			rows[filepath.Base(dir)] = s.rowsIn(dir) + s.replicated[filepath.Base(dir)]
		}
	}
	return rows
}

// existing returns the rows of all backups and volumes.
func (s *rowStore) existing() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	copies := slices.AppendSeq(slices.Collect(maps.Values(s.snapshots)), maps.Values(s.volumesLocked()))
	return strings.Fields(strings.Join(copies, ""))
}

// newestVolumes returns those that have the last existing row of a pod.
func (s *rowStore) newestVolumes(pod string) (names []string) {
	last := pod + "@"
	for _, row := range s.existing() {
		if strings.HasPrefix(row, pod) {
			last = max(last, row) // all times have the same length
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, rows := range s.volumesLocked() {
		if strings.Contains(rows, last) {
			names = append(names, name)
		}
	}
	return names
}

func (s *rowStore) Copy(from volumemove.Place, dir string) error {
	return putRows(dir, s.rowsIn(s.lab.machine(from.Node).VolumeDir(from.Volume)))
}

func (s *rowStore) Fill(v volumebackup.Volume, dir string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest[strings.TrimPrefix(v.Claim, "data-")] = s.snapshots[v.Snapshot]
	return putRows(dir, s.snapshots[v.Snapshot])
}

// Save uploads a snapshot's own file, which is all that the servers read back without restic.
func (s *rowStore) Save(
	ctx context.Context, relay http.RoundTripper, v volumebackup.Volume, dir string,
) (volumebackup.Snapshot, error) {
	send := func(method, path string, body []byte, into any) error {
		request, err := http.NewRequestWithContext(ctx, method, v.Repository+path, bytes.NewReader(body))
		if err != nil {
			return err
		}
		response, err := relay.RoundTrip(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		switch {
		case response.StatusCode != http.StatusOK:
			return errors.New(response.Status)
		case into == nil:
			return nil
		}
		return json.NewDecoder(response.Body).Decode(into)
	}
	snapshot := volumebackup.Snapshot{Volume: v.Name, Bytes: 1 << 20, Time: time.Now()}
	var keys [1]struct{ Name string }
	var key resticKey
	if err := send(http.MethodGet, "keys/", nil, &keys); err != nil {
		return snapshot, err
	}
	if err := send(http.MethodGet, "keys/"+keys[0].Name, nil, &key); err != nil {
		return snapshot, err
	}
	file, err := key.emptyFile(v.Password)
	if err != nil {
		return snapshot, err
	}
	snapshot.ID = fmt.Sprintf("%x", sha256.Sum256(file))
	if err := send(http.MethodPost, "snapshots/"+snapshot.ID, file, nil); err != nil {
		return snapshot, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if dir == "" {
		s.snapshots[snapshot.ID] = cmp.Or(s.replicated[v.Name], s.latest[strings.TrimPrefix(v.Claim, "data-")])
	} else {
		s.snapshots[snapshot.ID] = s.rowsIn(dir)
	}
	return snapshot, nil
}

// resticKey is a key file of restic's format.
type resticKey struct {
	N, R, P    int
	Salt, Data []byte
}

// emptyFile returns a new file of the repository: a nonce, no content, and the MAC.
func (k resticKey) emptyFile(password string) ([]byte, error) {
	derived, err := scrypt.Key([]byte(password), k.Salt, k.N, k.R, k.P, 32)
	if err != nil {
		return nil, err
	}
	user, err := aes.NewCipher(derived)
	if err != nil {
		return nil, err
	}
	text := k.Data[aes.BlockSize : len(k.Data)-aes.BlockSize]
	cipher.NewCTR(user, k.Data[:aes.BlockSize]).XORKeyStream(text, text)
	var master struct{ MAC struct{ K []byte } }
	if err := json.Unmarshal(text, &master); err != nil {
		return nil, err
	}
	mac, err := aes.NewCipher(master.MAC.K)
	if err != nil {
		return nil, err
	}
	file := make([]byte, 2*aes.BlockSize)
	rand.Read(file[:aes.BlockSize])
	mac.Encrypt(file[aes.BlockSize:], file[:aes.BlockSize]) // Poly1305-AES of nothing is the encrypted nonce
	return file, nil
}

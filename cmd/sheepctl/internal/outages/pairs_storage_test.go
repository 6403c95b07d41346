//go:build linux

package outages

import (
	"bytes"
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

	"github.com/shepherd-project/shepherd/agent/simnode"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// rowStore is the database of the pairs, and a simnode.Storage. A row is its pod's name and the time.
// The simulated DRBD keeps no files, so the rows of a replicated volume are kept here.
type rowStore struct {
	lab *lab

	mu           sync.Mutex
	acknowledged []string
	snapshots    map[string]string // by ID
	replicated   map[string]string // by volume
	// seen has the rows that each pod of the cluster has had after its last write.
	seen map[string]string
	// dropped has what a pod had before it first went on with other rows. A test resets it.
	dropped string
}

func newRowStore(l *lab) *rowStore {
	return &rowStore{lab: l, snapshots: map[string]string{}, replicated: map[string]string{}, seen: map[string]string{}}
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

// standing says for whom a pod writes.
type standing int

const (
	served    standing = iota
	forgotten          // the cluster no longer has the pod, or its machine is cut off, so no client reaches it
	rehearsed          // it belongs to a rehearsal
)

// rehearsalRow begins the rows of a rehearsal.
const rehearsalRow = "rehearsal-"

// placeOf returns the volume that a pod really has mounted.
func (s *rowStore) placeOf(m *machine, p simnode.Process) (_ volumemove.Place, isMounted bool) {
	run := filepath.Join(s.lab.dir, m.name, "run")
	if volume, err := os.Readlink(filepath.Join(run, "volumes", p.UID, ".local", "data")); err == nil {
		return volumemove.Place{Node: m.name, Volume: volume}, true
	}
	attachments, err := filepath.Glob(filepath.Join(run, "replicated-volumes", "*", "attachment.json"))
	s.lab.check(err)
	for _, file := range attachments {
		if text, err := os.ReadFile(file); err == nil && bytes.Contains(text, []byte(p.UID)) {
			return volumemove.Place{Volume: filepath.Base(filepath.Dir(file))}, true
		}
	}
	return volumemove.Place{}, false
}

func (s *rowStore) dirOf(place volumemove.Place) string {
	return filepath.Join(s.lab.machine(place.Node).disk(), place.Volume)
}

func (s *rowStore) rowsAtLocked(place volumemove.Place) string {
	if place.Node == "" {
		return s.replicated[place.Volume]
	}
	return s.rowsIn(s.dirOf(place))
}

// write adds a row.
func (s *rowStore) write(pod string, place volumemove.Place, as standing) {
	s.mu.Lock()
	defer s.mu.Unlock()
	row := fmt.Sprint(pod, "@", time.Now().UnixMilli())
	switch as {
	case forgotten:
		return
	case rehearsed:
		row = rehearsalRow + row
	}
	rows := s.rowsAtLocked(place) + row + "\n"
	if place.Node == "" {
		s.replicated[place.Volume] = rows
	} else {
		s.lab.check(putRows(s.dirOf(place), rows))
	}
	if as == served {
		if s.dropped == "" && !strings.HasPrefix(rows, s.seen[pod]) {
			s.dropped = s.seen[pod]
		}
		s.seen[pod] = rows
		s.acknowledged = append(s.acknowledged, row)
	}
}

// wantSnapshot fails the test unless a volume has just the rows of a backup, and those written since a time.
func (s *rowStore) wantSnapshot(place volumemove.Place, snapshot string, since time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	got, want := s.rowsAtLocked(place), s.snapshots[snapshot]
	later, hasAll := strings.CutPrefix(got, want)
	_, firstLater, _ := strings.Cut(later, "@")
	if !hasAll || (later != "" && firstLater < fmt.Sprint(since.UnixMilli())) { // all times have the same length
		s.lab.Errorf("%s has %d rows, but its backup has %d", place, strings.Count(got, "\n"), strings.Count(want, "\n"))
	}
}

// dataCopy is a volume on one machine.
type dataCopy struct {
	place volumemove.Place
	on    *machine
	rows  string
}

// copiesLocked includes those on machines that are off, and on disks that are not mounted.
func (s *rowStore) copiesLocked() (all []dataCopy) {
	for _, m := range s.lab.allMachines() {
		for node, dir := range map[string]string{m.name: m.disk(), "": m.VolumeDir("../replicated-volumes")} {
			dirs, err := filepath.Glob(dir + "/pvc-*")
			s.lab.check(err)
			for _, dir := range dirs {
				place := volumemove.Place{Node: node, Volume: filepath.Base(dir)}
				all = append(all, dataCopy{place, m, s.rowsAtLocked(place)})
			}
		}
	}
	return all
}

// volumesLocked returns the rows of all volumes on machines that are on.
func (s *rowStore) volumesLocked() map[string]string {
	rows := map[string]string{}
	for _, c := range s.copiesLocked() {
		if c.on.IsOn() {
			rows[c.place.Volume] += c.rows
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

// copyIDs returns the IDs under which a table of copies lists these volumes.
func (s *rowStore) copyIDs(volumes []string) (ids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.copiesLocked() {
		if slices.Contains(volumes, c.place.Volume) {
			ids = append(ids, c.place.ID())
		}
	}
	return ids
}

func (s *rowStore) Copy(from volumemove.Place, dir string) error {
	return putRows(dir, s.rowsIn(s.dirOf(from)))
}

func (s *rowStore) Replicate(dir, volume string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.replicated[volume] = s.rowsIn(dir)
}

func (s *rowStore) Fill(v volumebackup.Volume, dir string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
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
		s.snapshots[snapshot.ID] = s.replicated[v.Name]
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

package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const (
	// AsideDir, in the data directory, holds the damaged files of the last rejoin.
	AsideDir = "damaged"
	// SupersededDir, beside it, holds logs that may have the only copy of a write. Only an administrator removes them.
	SupersededDir = "superseded"
)

// SoundPart is the newest sound snapshot, and the entries that follow it without a gap. It is what
// remains of a damaged log if no peer can fill the gaps.
type SoundPart struct {
	// Index and Term are those of its last entry. Written is that entry's time, or zero if only the snapshot has it.
	Index, Term uint64
	Written     time.Time
	// Reached is the last entry that the log is known to have had. Unless EndKnown is set, it may have had more.
	Reached  uint64
	EndKnown bool
}

// Loss says what the part lacks.
func (p SoundPart) Loss() string {
	var lost []string
	switch {
	case p.Reached == p.Index+1:
		lost = append(lost, fmt.Sprintf("entry %d", p.Reached))
	case p.Reached > p.Index:
		lost = append(lost, fmt.Sprintf("entries %d to %d", p.Index+1, p.Reached))
	}
	if !p.EndKnown {
		lost = append(lost, fmt.Sprintf("an unknown number of entries after entry %d", max(p.Reached, p.Index)))
	}
	text := strings.Join(lost, ", and ")
	if !p.Written.IsZero() {
		text += "; that is every write after " + p.Written.UTC().Format(time.RFC3339Nano)
	}
	return text
}

// SoundPart returns an error if there is none, or if the files are another server's.
func (s *Salvage) SoundPart() (SoundPart, error) {
	if owner := string(s.values[string(keyServerID)]); owner != "" && owner != s.id {
		return SoundPart{}, fmt.Errorf("%w: it belongs to %s, not %s", ErrForeignData, owner, s.id)
	}
	p := SoundPart{
		Index: s.snapshot.Index, Term: s.snapshot.Term,
		Reached: max(s.last, s.newest.Index, s.number(keyCommitted)), EndKnown: s.Lost == nil,
	}
	entries := s.soundEntries()
	for e := entries[p.Index+1]; e != nil && e.Term >= p.Term; e = entries[p.Index+1] {
		p.Index, p.Term = e.Index, e.Term
	}
	if p.Index == 0 {
		return p, errors.New("neither a snapshot nor the beginning of the log is sound")
	}
	if e := entries[p.Index]; e != nil {
		p.Written = e.AppendedAt
	}
	return p, nil
}

// soundEntries returns the entries that may continue the newest sound snapshot.
func (s *Salvage) soundEntries() map[uint64]*raft.Log {
	at := s.snapshot.Index
	e := s.replaced[at]
	contradicts := e != nil && e.Term != s.snapshot.Term
	if at >= s.newest.Index || contradicts || s.replaced[at+1] == nil || s.entries[at+1] != nil {
		return s.entries
	}
	return s.replaced
}

// Values returns a copy of the sound values of the stable store.
func (s *Salvage) Values() (raft.StableStore, error) {
	values := raft.NewInmemStore()
	for key, stored := range s.values {
		value, err := checkValue(key, stored)
		if err == nil {
			err = values.Set([]byte(key), value)
		}
		if err != nil {
			return nil, err
		}
	}
	return values, nil
}

// OpenSoundPart cuts the log down to its sound part, and opens that. It moves the damaged files to the directory that it returns.
//
// A server with such a log has forgotten writes and votes, and must not go on in its cluster. So the new log claims to
// lack one more committed entry, and Open refuses it until a recovery has written its snapshot at that index.
func (s *Salvage) OpenSoundPart(cfg *Config, logger hclog.Logger) (_ *Files, aside string, err error) {
	p, err := s.SoundPart()
	if err != nil {
		return nil, "", err
	}
	aside = filepath.Join(cfg.DataDir, SupersededDir, fmt.Sprint("cut-after-", p.Index))
	if err := linkLog(cfg.DataDir, aside); err != nil {
		return nil, "", Explain("keep the damaged log in", aside, err)
	}
	s.entries = s.soundEntries()
	s.closeTerm(max(s.number(KeyTerm), s.number(keyVoteTerm), s.lastTerm(), s.newest.Term, p.Term))
	s.values[string(keyServerID)] = []byte(s.id)
	cut := func(claimed uint64) error {
		s.values[keyCommitted] = withTrailer(keyCommitted, number(claimed))
		return s.writeLog(s.snapshot.Index+1, p.Index)
	}
	if err := cut(max(p.Index, s.newest.Index) + 1); err != nil { // a damaged snapshot must not pass for the missing entry
		return nil, "", err
	}
	if err := s.moveRest(aside); err != nil {
		return nil, "", Explain("move the damaged files to", aside, err)
	}
	if s.newest.Index > p.Index {
		if err := cut(p.Index + 1); err != nil {
			return nil, "", err
		}
	}
	files, err := openFiles(cfg, s.id, logger, func(*Files) error { return nil })
	return files, aside, err
}

// linkLog gives the log's files a second name. What an interrupted attempt has put there stays.
func linkLog(dataDir, aside string) error {
	if err := os.MkdirAll(aside, 0o700); err != nil {
		return err
	}
	for _, name := range []string{LogFile, JournalFile} {
		err := os.Link(filepath.Join(dataDir, name), filepath.Join(aside, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return errors.Join(syncDir(aside), syncDir(filepath.Dir(aside)))
}

// moveRest moves the damaged snapshots, and unlinks the journal, which the next one would overwrite.
func (s *Salvage) moveRest(aside string) error {
	for _, d := range s.Damage {
		if dir := filepath.Dir(d.Path); filepath.Dir(dir) == s.dir.path {
			if err := os.Rename(dir, filepath.Join(aside, filepath.Base(dir))); err != nil {
				return err
			}
		}
	}
	return errors.Join(os.RemoveAll(journalBeside(s.path).path), syncDir(s.dir.path))
}

package volume

import (
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
)

// A seal does not show that a copy is complete: rsync dates a directory before it fills the subdirectories. An
// operator who starts the agent says that. So the agent remembers what was there at its start, and what it has
// refused. A refusal is also noted on the node, where `shepherd cleanup` and a shutdown see it without a server.

// notesDir, beside DataDir, has the volumedir.Notes of all volumes.
const notesDir = "agent/volume-notes"

func (s *LocalStore) notesOf(volume string) volumedir.Notes {
	return volumedir.Notes{Dir: filepath.Join(filepath.Dir(s.cfg.DataDir), notesDir), Volume: volume}
}

// findAtStart returns the directories in LocalDir by volume. One that is unreadable is left out, and the next
// inspection of its volume reports the error.
func findAtStart(localDir string) map[string]volumedir.Found {
	found := map[string]volumedir.Found{}
	entries, _ := os.ReadDir(localDir)
	for _, entry := range entries {
		name := entry.Name()
		if checkName(name) != nil {
			continue
		}
		if dir, err := volumedir.Open(filepath.Join(localDir, name), localDir, name); err == nil {
			found[name] = dir.Found
			_ = dir.Close() // read-only
		}
	}
	return found
}

// addNotesLocked adds what the node remembers about a volume.
func (s *LocalStore) addNotesLocked(in *inspection) (err error) {
	if first, known := s.atStart[in.volume]; known && in.dir != nil {
		in.facts.AtStart = first.ID == in.dir.ID && first.Modified.Equal(in.dir.Modified)
	}
	in.facts.Ended, in.facts.Refusal, err = s.notesOf(in.volume).Read()
	return err
}

// noteVerdictLocked makes a refusal stand, or withdraws it. A failure is only logged, because a full disk must
// neither stop a pod on the recorded directory nor keep the refusal from the cluster.
func (s *LocalStore) noteVerdictLocked(in *inspection) {
	var err error
	switch {
	case in.problem == nil:
		err = s.notesOf(in.volume).RemoveRefusal()
	case !in.verdict.Usable():
		delete(s.atStart, in.volume)
		if refusal := in.facts.NewRefusal(); refusal != nil {
			err = s.notesOf(in.volume).SaveRefusal(*refusal)
		}
	}
	if err != nil {
		s.cfg.Logger.Warn("cannot note on the node whether a volume is refused", "volume", in.volume, "error", err)
	}
}

package volume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// The source of a move gets a mark before the last pass, and no pod starts on a marked volume. The mark is on the
// volumes' disk, because a cluster that was restored from an earlier backup does not know of the move.

// movedMark is stored as volumemove.MarkPrefix describes.
type movedMark struct {
	move string
	// node and volume say where the data has gone. A full disk stores only the move.
	node, volume string
}

func movedMarkPath(localDir, volume string) string {
	return filepath.Join(localDir, volumemove.MarkPrefix+volume)
}

// readMovedMark returns nil for a volume without one.
func readMovedMark(localDir, volume string) (*movedMark, error) {
	text, err := os.Readlink(movedMarkPath(localDir, volume))
	if isAbsent(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	move, to := volumemove.ParseMark(text)
	return &movedMark{move, to.Node, to.Volume}, nil
}

// MarkMoved waits until no pod has a source of a move, and keeps all later ones off it. It returns what Find does.
func (s *LocalStore) MarkMoved(ctx context.Context, volume *corev1.PersistentVolume, target string) (string, error) {
	move := volumemove.Of(volume)
	if !move.BlocksPods() {
		return "", fmt.Errorf("the move of volume %s is not in its last pass", volume.Name)
	}
	if _, err := s.Find(volume); err != nil {
		return "", err
	}
	for {
		marked, err := s.markIfUnclaimed(volume.Name, movedMark{move.ID, move.To, target})
		if err != nil {
			return "", fmt.Errorf("mark volume %s as moved: %w", volume.Name, err)
		}
		if marked {
			return s.findEnded(ctx, volume.Name)
		}
		if !loop.Sleep(ctx, unusedInterval/10) {
			return "", ctx.Err()
		}
	}
}

// findEnded records the end of the last use first. Its stamp would otherwise change the directory during the last pass.
func (s *LocalStore) findEnded(ctx context.Context, name string) (string, error) {
	volume, err := s.cfg.Claims.Volume(ctx, name)
	if err != nil {
		return "", err
	}
	if _, err := s.settle(ctx, volume, nil); err != nil {
		return "", err
	}
	return s.FindUnused(ctx, volume)
}

func (s *LocalStore) markIfUnclaimed(volume string, mark movedMark) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isClaimed(volume) {
		return false, nil
	}
	present, err := readMovedMark(s.cfg.LocalDir, volume)
	switch {
	case err != nil:
	case present == nil:
		err = os.Symlink(mark.move+" "+mark.node+" "+mark.volume, movedMarkPath(s.cfg.LocalDir, volume))
		if errors.Is(err, unix.ENOSPC) { // a short link needs no block
			err = os.Symlink(mark.move, movedMarkPath(s.cfg.LocalDir, volume))
		}
	case present.move != mark.move:
		err = errors.New("it has the mark of another move")
	}
	if err != nil {
		return false, err
	}
	return true, syncPath(s.cfg.LocalDir, unix.Fsync)
}

// judgeMovedLocked refuses a usable directory if it has the mark of a move that may have finished. It
// leaves the verdict alone, so that the refusal ends with the mark.
func (s *LocalStore) judgeMovedLocked(in *inspection, volume *corev1.PersistentVolume) error {
	mark, err := readMovedMark(s.cfg.LocalDir, in.volume)
	if err != nil || mark == nil || in.problem != nil {
		return err
	}
	move := volumemove.Of(volume)
	switch {
	case move.InFlight() && move.ID == mark.move:
		return nil // checkNotMovedLocked keeps pods off it
	case move != nil && move.Abandoned == mark.move, in.facts.Accepted:
		return s.removeMovedMark(in.volume)
	}
	place := volumemove.Place{Node: mark.node, Volume: mark.volume}
	in.state = handover.VolumeDiverged
	in.problem = fmt.Errorf("volume %s was moved to %s, which may have later writes", in.volume, place)
	return nil
}

// checkNotMovedLocked must precede each start of a pod.
func (s *LocalStore) checkNotMovedLocked(volume string) error {
	mark, err := readMovedMark(s.cfg.LocalDir, volume)
	if mark != nil {
		return fmt.Errorf("volume %s is being moved to another node", volume)
	}
	return err
}

// removeMovedMark syncs, because a mark that returned after a power cut would stop the volume's pods.
func (s *LocalStore) removeMovedMark(volume string) error {
	path := movedMarkPath(s.cfg.LocalDir, volume)
	if _, err := os.Lstat(path); isAbsent(err) {
		return nil
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	return syncPath(s.cfg.LocalDir, unix.Fsync)
}

package volumes

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

// badPack fails the reads of one pack.
type badPack struct {
	vault.Store
	id  string
	err error
}

func (s badPack) Range(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	if filepath.Base(name) == s.id {
		return nil, 0, s.err
	}
	return s.Store.Range(ctx, name, offset, length)
}

// failPack makes two backups of a claim. Before the second, its repository gets two packs, and the reads of one fail.
func (s *site) failPack(failure error) {
	s.addClaim("data", "a")
	s.backUpNow()
	s.backUp("a", "data")
	for _, content := range []string{"sound", "bad"} {
		id := restic.ID([]byte(content))
		dir := filepath.Join(s.dir.Path, s.catalog()[0].Repository, "data", id[:2])
		s.must(errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, id), []byte(content), 0o600)))
	}
	s.changeSchedule(func(schedule *Schedule) { schedule.Store = badPack{s.dir, restic.ID([]byte("bad")), failure} })
	s.backUp("a", "data")
}

func TestUnreadablePackBeginsANewRepository(t *testing.T) {
	inSite(t, func(s *site) {
		s.failPack(io.ErrUnexpectedEOF)
		if c := s.status().Claims[0]; c.Error != "" || !strings.Contains(c.Warning, "unexpected EOF") {
			s.t.Fatalf("after one failure: %+v", c)
		}
		backUp := func() {
			s.backUpNow()
			s.backUp("a", "data")
		}
		backUp()
		s.wantError("data", "begins a new repository")
		backUp()
		backups := s.catalog()
		c := s.status().Claims[0]
		if backups[0].Repository == backups[1].Repository || c.Error != "" || !strings.Contains(c.Damage, "3 backup(s) from") {
			s.t.Fatalf("after the next backup: %+v", c)
		}
		remover := vault.Remover{Store: s.dir, Allow: func(context.Context) error { return nil }}
		s.must(remover.Remove(s.t.Context(), backups[1:], backups[:1]))
		backUp()
		if damage := s.status().Claims[0].Damage; damage != "" {
			s.t.Errorf("after the damaged backups have expired: %s", damage)
		}
	})
}

func TestFailedScrubDoesNotStopTheCheck(t *testing.T) {
	inSite(t, func(s *site) {
		s.failPack(bucket.ErrDenied)
		if c := s.status().Claims[0]; !strings.Contains(c.Warning, "restic is not installed") { // only the check needs it
			s.t.Errorf("%+v", c)
		}
	})
}

package vault

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
)

// A backup uploads only the data that its repository lacks, so one rotten pack spoils all later backups too. A scrub
// finds such a pack. It needs neither restic nor a key, because a pack's name is the SHA-256 of its bytes.
const (
	// scrubPeriod is the time in which scrubs read all packs once.
	scrubPeriod = 30 * 24 * time.Hour
	// minDailyScrub lets a small repository be read more often, in bytes. A requested scrub reads that much at once.
	minDailyScrub = 64 << 20
	// scrubTimeout ends a scrub that is behind, so that other repositories get their turn. The next one goes on.
	scrubTimeout = 30 * time.Minute
	// maxProbes limits the other packs that are tried, to tell an unreadable pack from a store that fails.
	maxProbes = 3
)

// Scrub is how far the rotating read of a repository has come. Its JSON is a stored format.
type Scrub struct {
	Repository string `json:"repository"`
	// Last is the pack that was read last. Packs are read in the order of their names.
	Last string `json:"last,omitempty"`
	// Unread is a pack whose read has failed. The next scrub begins with it.
	Unread string `json:"unread,omitempty"`
	// Due is when the next pack is due. Each pack moves it by that pack's share of the period, so the bytes that are
	// read do not depend on how often scrubs run.
	Due time.Time `json:"due"`
}

// ScrubPart reads the packs that are due, and returns the state for the next call. requested says that an operator waits
// for the result. It ends at the first failure, and the next call goes on after that pack.
func (r *Repository) ScrubPart(ctx context.Context, s Scrub, now time.Time, requested bool) (Scrub, error) {
	packs, err := r.list(ctx, restic.Data)
	if err != nil {
		return s, err
	}
	if s.Repository != r.Path {
		s = Scrub{Repository: r.Path, Due: now.UTC()}
	}
	if s.Due.Sub(now).Abs() > scrubPeriod { // after a long pause, or a wrong clock
		s.Due = now.UTC().Add(-scrubPeriod)
	}
	var total, read int64
	for _, pack := range packs {
		total += pack.Size
	}
	bytesPerPeriod := max(total, minDailyScrub*int64(scrubPeriod/(24*time.Hour)))
	limited, cancel := context.WithTimeout(ctx, scrubTimeout)
	defer cancel()
	if s.Unread != "" {
		if err := r.checkUnread(limited, s.Unread, packs); err != nil {
			return s, err
		}
		s.Unread = ""
	}
	for _, pack := range rotated(packs, s.Last) {
		isDue := !s.Due.After(now)
		if !isDue && (!requested || read >= minDailyScrub) {
			return s, nil
		}
		switch err := r.checkPack(limited, pack.Name); {
		case err == nil, errors.Is(err, bucket.ErrArchived): // an archived pack is read only after an operator's request
		case limited.Err() != nil && read > 0:
			return s, ctx.Err()
		case limited.Err() != nil, errors.Is(err, ErrDamaged):
			return s, err
		default:
			s.Last = pack.Name
			if !errors.Is(err, bucket.ErrDenied) {
				s.Unread = pack.Name
			}
			return s, err
		}
		read += pack.Size
		s.Last = pack.Name
		if isDue {
			s.Due = s.Due.Add(time.Duration(float64(scrubPeriod) * float64(pack.Size) / float64(bytesPerPeriod)))
		}
	}
	if s.Due.Before(now) { // all was read, so nothing is owed
		s.Due = now.UTC()
	}
	return s, nil
}

// checkUnread takes a pack for damaged if it fails again while another one can be read. A store with checksums of its
// own responds to rot with an error or a cut body, and not with wrong bytes.
func (r *Repository) checkUnread(ctx context.Context, id string, packs []bucket.Object) error {
	failure := r.checkPack(ctx, id)
	switch {
	case failure == nil, errors.Is(failure, bucket.ErrArchived), errors.Is(failure, bucket.ErrDenied):
		return nil
	case errors.Is(failure, ErrDamaged):
		return failure
	}
	others := slices.DeleteFunc(rotated(packs, id), func(pack bucket.Object) bool { return pack.Name == id })
	for _, other := range others[:min(len(others), maxProbes)] {
		if sum, _ := r.hashOf(ctx, r.name(restic.Data, other.Name)); sum != other.Name {
			continue
		}
		if failure = r.checkPack(ctx, id); failure != nil && ctx.Err() == nil { // the store may have just come back
			return fmt.Errorf("%w: other data can be read, but two checks in a row have failed: %w", ErrDamaged, failure)
		}
		break
	}
	return failure
}

// rotated returns the packs in the order of their names, beginning after last.
func rotated(packs []bucket.Object, last string) []bucket.Object {
	slices.SortFunc(packs, func(a, b bucket.Object) int { return cmp.Compare(a.Name, b.Name) })
	next := max(0, slices.IndexFunc(packs, func(pack bucket.Object) bool { return pack.Name > last }))
	return slices.Concat(packs[next:], packs[:next])
}

// checkPack reads a bad pack twice, because once the fault may be in the download.
func (r *Repository) checkPack(ctx context.Context, id string) error {
	for range 2 {
		sum, err := r.hashOf(ctx, r.name(restic.Data, id))
		switch {
		case sum == id, errors.Is(err, fs.ErrNotExist): // Check finds a missing pack that a backup needs
			return nil
		case err != nil && !errors.Is(err, syscall.EIO):
			return err
		}
	}
	return fmt.Errorf("%w: %s has other bytes than were uploaded", ErrDamaged, r.name(restic.Data, id))
}

func (r *Repository) hashOf(ctx context.Context, name string) (string, error) {
	if err := ctx.Err(); err != nil { // a Dir ignores it
		return "", err
	}
	body, _, err := r.Store.Range(ctx, name, 0, 0)
	if err != nil {
		return "", err
	}
	defer body.Close()
	sum := sha256.New()
	if _, err := io.Copy(sum, body); err != nil {
		return "", fmt.Errorf("read %s/%s: %w", r.Store, name, err)
	}
	return hex.EncodeToString(sum.Sum(nil)), nil
}

package vault

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
)

// largePacks lists each pack with 16 MiB, and counts its reads.
type largePacks struct {
	Store
	reads map[string]int
}

func (s largePacks) Walk(ctx context.Context, dir string) ([]bucket.Object, error) {
	objects, err := s.Store.Walk(ctx, dir)
	for i := range objects {
		objects[i].Size = 16 << 20
	}
	return objects, err
}

func (s largePacks) Range(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	s.reads[name]++
	return s.Store.Range(ctx, name, offset, length)
}

func addPacks(t *testing.T, r *Repository, dir Dir, count int) (paths []string) {
	for i := range count {
		content := fmt.Append(nil, "the content of pack ", i)
		path := filepath.Join(dir.Path, r.name(restic.Data, restic.ID(content)))
		must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, content, 0o600)))
		paths = append(paths, path)
	}
	return paths
}

func TestScrubsReadEachPackOnceAMonth(t *testing.T) {
	const packs = 150 // over minDailyScrub for each day
	for _, interval := range []time.Duration{3 * time.Hour, 3 * 24 * time.Hour} {
		r, dir := newRepository(t)
		addPacks(t, r, dir, packs)
		store := largePacks{dir, map[string]int{}}
		r.Store = store
		var s Scrub
		start := time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC)
		for now := start; now.Sub(start) <= scrubPeriod; now = now.Add(interval) {
			var err error
			s, err = r.ScrubPart(t.Context(), s, now, false)
			must(t, err)
		}
		total := 0
		for _, n := range store.reads {
			total += n
		}
		if len(store.reads) != packs || total > packs+1 {
			t.Errorf("every %v: %d reads of %d packs", interval, total, len(store.reads))
		}
	}
}

func TestScrubFindsThreeRottenBytes(t *testing.T) {
	r, dir := newRepository(t)
	paths, now := addPacks(t, r, dir, 5), time.Now()
	s, err := r.ScrubPart(t.Context(), Scrub{}, now, true)
	must(t, err)
	content, err := os.ReadFile(paths[3])
	must(t, errors.Join(err, os.WriteFile(paths[3], bytes.Replace(content, []byte("the"), []byte("rot"), 1), 0o600)))
	if _, err := r.ScrubPart(t.Context(), s, now, true); !errors.Is(err, ErrDamaged) {
		t.Errorf("a requested scrub: %v", err)
	}
	if _, err := r.ScrubPart(t.Context(), s, now.Add(6*time.Hour), false); !errors.Is(err, ErrDamaged) {
		t.Errorf("the next scheduled scrub: %v", err)
	}
	r.Store = unreachable{dir}
	if _, err := r.ScrubPart(t.Context(), s, now, true); err == nil || errors.Is(err, ErrDamaged) {
		t.Errorf("a target that does not respond: %v", err)
	}
}

type unreachable struct{ Store }

func (unreachable) Range(context.Context, string, int64, int64) (io.ReadCloser, int64, error) {
	return nil, 0, context.DeadlineExceeded
}

// badPack fails the reads of one pack.
type badPack struct {
	Store
	id  string
	err error
}

func (s badPack) Range(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	if filepath.Base(name) == s.id {
		return nil, 0, s.err
	}
	return s.Store.Range(ctx, name, offset, length)
}

func TestScrubJudgesAnUnreadablePack(t *testing.T) {
	r, dir := newRepository(t)
	id := filepath.Base(addPacks(t, r, dir, 5)[2])
	cut, denied := badPack{dir, id, io.ErrUnexpectedEOF}, badPack{dir, id, bucket.ErrDenied}
	archived := badPack{dir, id, bucket.ErrArchived}
	for name, c := range map[string]struct {
		stores []Store
		want   []error
	}{
		"rot":              {[]Store{cut, cut}, []error{io.ErrUnexpectedEOF, ErrDamaged}},
		"one failure":      {[]Store{cut, dir, cut}, []error{io.ErrUnexpectedEOF, nil, io.ErrUnexpectedEOF}},
		"an outage":        {[]Store{unreachable{dir}, unreachable{dir}, dir}, []error{context.DeadlineExceeded, context.DeadlineExceeded, nil}},
		"an archive class": {[]Store{archived, archived}, []error{nil, nil}},
		"no permission":    {[]Store{denied, denied}, []error{bucket.ErrDenied, bucket.ErrDenied}},
	} {
		var s Scrub
		for i, store := range c.stores {
			r.Store = store
			var err error
			s, err = r.ScrubPart(t.Context(), s, time.Now(), true)
			if !errors.Is(err, c.want[i]) || errors.Is(err, ErrDamaged) != errors.Is(c.want[i], ErrDamaged) {
				t.Errorf("%s, scrub %d: got %v, want %v", name, i+1, err, c.want[i])
			}
		}
	}
}

package vault

import (
	"context"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
)

// A prune reads the directories of all snapshots, so it waits until the repository has grown by
// a quarter and by pruneBytes, or by prunePacks, or until pruneInterval has passed.
const (
	pruneBytes    = 4 << 20
	prunePacks    = 20
	pruneInterval = 7 * 24 * time.Hour
)

// Usage is the size of a repository at some time.
type Usage struct {
	Repository string    `json:"repository"`
	Time       time.Time `json:"time"`
	Bytes      int64     `json:"bytes"`
	Packs      int       `json:"packs"`
}

func (r *Repository) usage(ctx context.Context, now time.Time) (Usage, error) {
	packs, err := r.list(ctx, restic.Data)
	u := Usage{Repository: r.Path, Time: now.UTC(), Packs: len(packs)}
	for _, pack := range packs {
		u.Bytes += pack.Size
	}
	return u, err
}

func (u Usage) needsPrune(last Usage) bool {
	grown := u.Bytes-last.Bytes > max(last.Bytes/4, pruneBytes)
	scattered := u.Packs-last.Packs > max(last.Packs/4, prunePacks) // each small pack costs requests
	return grown || scattered || u.Time.Sub(last.Time).Abs() >= pruneInterval
}

// PruneIfDue takes and returns the Usage after the latest prune. The first call for a repository only measures it.
func (r *Repository) PruneIfDue(
	ctx context.Context, last Usage, now time.Time, allow func(context.Context) error,
) (Usage, error) {
	present, err := r.usage(ctx, now)
	switch {
	case err != nil:
		return last, err
	case last.Repository != r.Path:
		return present, nil
	case !present.needsPrune(last):
		return last, nil
	}
	if err := r.Prune(ctx, allow); err != nil {
		return last, err
	}
	if present, err = r.usage(ctx, now); err != nil {
		return last, err
	}
	return present, nil
}

// Prune removes the data that no snapshot has. allow is asked before each change.
func (r *Repository) Prune(ctx context.Context, allow func(context.Context) error) error {
	// The limit bounds the time, and the traffic through the leader. The next prune goes on.
	return r.Run(ctx, Command{Args: []string{"prune", "--max-unused", "10%", "--max-repack-size", "4G"}, Allow: allow})
}

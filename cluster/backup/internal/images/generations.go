package images

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

// A repository's key never changes, so whoever has opened it once can read all that is added later. Each passphrase
// therefore gets a repository of its own. The earlier ones serve earlier backups, and empty as those expire.
// A damaged repository is followed by a new one too, because restic would go on referring to its bad data.

// maxGap is how many repositories in a row an operator may have removed without hiding the later ones.
const maxGap = 4

// pathOf is below the target. The first generation is 1.
func pathOf(cluster string, generation int) string {
	if generation == 1 {
		return "images/" + cluster + "/restic"
	}
	return fmt.Sprintf("images/%s-%d/restic", cluster, generation)
}

// Paths returns those of a cluster's repositories, the newest first.
func Paths(cluster string, exists func(path string) (bool, error)) (paths []string, _ error) {
	generations, err := findGenerations(cluster, exists)
	for _, generation := range generations {
		paths = append(paths, pathOf(cluster, generation))
	}
	return paths, err
}

func findGenerations(cluster string, exists func(path string) (bool, error)) (newestFirst []int, _ error) {
	for generation, last := 1, 0; generation <= last+1+maxGap; generation++ {
		switch found, err := exists(pathOf(cluster, generation)); {
		case err != nil:
			return nil, err
		case found:
			last = generation
			newestFirst = slices.Insert(newestFirst, 0, generation)
		}
	}
	return newestFirst, nil
}

func (k Keeper) generations(ctx context.Context) ([]int, error) {
	return findGenerations(k.Cluster, func(path string) (bool, error) {
		err := (&vault.Repository{Store: k.Store, Path: path}).Exists(ctx)
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		return err == nil, err
	})
}

// ensure returns the sound repository of the present passphrase. That is the newest one, or a new one.
func (k Keeper) ensure(ctx context.Context, generations []int) (*repository, error) {
	for generation := slices.Max(append(generations, 1)); ; generation++ {
		opened, err := vault.Ensure(ctx, k.Store, pathOf(k.Cluster, generation), k.Passphrase)
		if errors.Is(err, restic.ErrPassphrase) {
			continue
		}
		if err != nil {
			return nil, err
		}
		r := &repository{Repository: opened}
		if err := r.load(ctx); err != nil || !r.catalog.Damaged {
			return r, err
		}
	}
}

// open returns the repositories that the schedule's passphrases open, and fails if there are only others. It writes nothing.
func (k Keeper) open(ctx context.Context, generations []int) (all []*repository, _ error) {
	var locked error
	for _, generation := range generations {
		opened, err := vault.Open(ctx, k.Store, pathOf(k.Cluster, generation), append([]string{k.Passphrase}, k.Earlier...)...)
		if errors.Is(err, restic.ErrPassphrase) {
			locked = err
			continue
		}
		if err != nil {
			return all, err
		}
		r := &repository{Repository: opened}
		if err := r.load(ctx); err != nil {
			return all, err
		}
		all = append(all, r)
	}
	if len(all) == 0 {
		return nil, locked
	}
	return all, nil
}

// openAll is open for all generations, the newest first. With an error, it still returns the newer ones.
func (k Keeper) openAll(ctx context.Context) ([]*repository, error) {
	if k.Store == nil {
		return nil, nil
	}
	generations, err := k.generations(ctx)
	if err != nil {
		return nil, err
	}
	return k.open(ctx, generations)
}

// retire lets the images of earlier generations expire. One that the present repository has counts as gone from its nodes.
func (k Keeper) retire(ctx context.Context, generations []int, present *repository, s survey, round Round) (warnings []string, _ error) {
	generations = slices.DeleteFunc(generations, func(g int) bool { return pathOf(k.Cluster, g) == present.Path })
	earlier, err := k.open(ctx, generations)
	if err != nil && !errors.Is(err, restic.ErrPassphrase) {
		return nil, err
	}
	s.images = maps.Clone(s.images)
	for _, e := range present.catalog.Images {
		delete(s.images, e.ID)
	}
	for _, r := range earlier {
		r.allow = round.Allow
		r.catalog.observe(s, round)
		if r.catalog.Damaged {
			doubtful, err := k.dropReplaced(ctx, r, present)
			if warnings = append(warnings, doubtful...); err != nil {
				return warnings, err
			}
		}
		if err := r.store(ctx); err != nil {
			return warnings, err
		}
		if err := r.prune(ctx); err != nil {
			return warnings, err
		}
	}
	return warnings, nil
}

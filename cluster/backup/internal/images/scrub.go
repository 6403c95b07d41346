package images

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

// scrubInterval spaces the scrubs, because each writes a new catalog, and a key may be unable to delete the old ones.
const scrubInterval = 24 * time.Hour

// scrub reads a rotating part of the repository back, and puts the result into the catalog. It returns a warning, or "".
func (r *repository) scrub(ctx context.Context, now time.Time) (warning string) {
	c := &r.catalog
	if len(c.Images) == 0 {
		return ""
	}
	if c.Scrub.Repository != r.Path { // each image was read back when it was saved
		c.Scrub = vault.Scrub{Repository: r.Path, Due: now.UTC()}
	}
	if now.Sub(c.Scrub.Due).Abs() < scrubInterval && c.Scrub.Unread == "" {
		return ""
	}
	var err error
	switch c.Scrub, err = r.ScrubPart(ctx, c.Scrub, now, false); {
	case errors.Is(err, vault.ErrDamaged):
		c.Damaged = true
		return fmt.Sprintf("the images are saved again in a new repository, because %v", err)
	case err != nil:
		return "a part of the saved images was not read back: " + err.Error()
	}
	return ""
}

// dropReplaced takes the images that the present repository has out of a damaged one's catalog, and returns a warning
// for each other one. All stay if the passphrase has changed, because earlier backups cannot open the present one.
func (k Keeper) dropReplaced(ctx context.Context, damaged, present *repository) (warnings []string, _ error) {
	isReplaced := func(e entry) bool { return present.catalog.find(e.ID) != nil }
	for _, e := range damaged.catalog.Images {
		if !isReplaced(e) {
			warnings = append(warnings, fmt.Sprintf("image %.200q is only in a damaged repository; import it again if you need it", e.Name))
		}
	}
	_, err := vault.Open(ctx, k.Store, damaged.Path, k.Passphrase)
	if errors.Is(err, restic.ErrPassphrase) {
		return warnings, nil
	}
	if err == nil {
		damaged.catalog.Images = slices.DeleteFunc(damaged.catalog.Images, isReplaced)
	}
	return warnings, err
}

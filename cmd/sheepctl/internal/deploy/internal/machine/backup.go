package machine

import (
	"context"
	"errors"
	"fmt"
	"regexp"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// ErrTooOld is returned if the uploaded release lacks the command level or the format of a backup.
var ErrTooOld = errors.New("the backup needs a newer release")

var needsNewer = regexp.MustCompile(`(?m)^Restore: *needs a newer`)

// ReadBackup lets the uploaded release inspect the file "backup" beside it.
func (h *Host) ReadBackup(ctx context.Context, passphrase []byte) error {
	inspect := remote.Program{Args: []string{h.Stage + "/sheepctl", "backup", "inspect", "backup"}, Dir: h.Stage, Input: passphrase}
	if len(passphrase) > 0 {
		inspect.Args = append(inspect.Args, "--passphrase-file=/dev/stdin")
	}
	summary, err := h.capture(ctx, inspect)
	if err == nil && needsNewer.MatchString(summary) {
		return fmt.Errorf("%w than %s: check --from", ErrTooOld, h.Version)
	}
	return err
}

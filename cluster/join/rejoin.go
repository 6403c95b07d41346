package join

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// The names of an agent's key and certificate files: those in use, and those of a Rejoin.
const (
	agentKey = "agent"
	nextKey  = "agent-next"
)

// Rejoin joins under the directory's node name with a new key, so that the certificates of the
// old one stay revoked. On success it replaces Source. Until then the old key is kept: the
// restore of a backup can make it valid again.
func (h *AgentHome) Rejoin(ctx context.Context, j *Client, token pki.Token, version string) error {
	next, err := pki.OpenSource(h.dir, nextKey) // on disk first: the name may be reserved for it though the response is lost
	if err != nil {
		return err
	}
	if next.Leaf() == nil {
		err = h.join(ctx, j, token, next, h.Node(), version)
	}
	if errors.Is(err, ErrRefused) { // that key may be revoked too
		return errors.Join(err, os.Remove(filepath.Join(h.dir, nextKey+".key")))
	}
	if err != nil {
		return err
	}
	if err := h.useNextKey(); err != nil {
		return err
	}
	source, err := pki.OpenSource(h.dir, agentKey)
	if err == nil {
		h.Source = source
	}
	return err
}

// useNextKey puts the files of a successful Rejoin in place. Its certificate is the commit
// record: while that exists, this is repeated, also after a crash.
func (h *AgentHome) useNextKey() error {
	next, current := filepath.Join(h.dir, nextKey), filepath.Join(h.dir, agentKey)
	if _, err := os.Stat(next + ".crt"); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, suffix := range []string{".key", ".crt"} {
		data, err := os.ReadFile(next + suffix)
		if errors.Is(err, fs.ErrNotExist) {
			continue // it is in place
		}
		if err == nil {
			err = pki.WriteFile(current+suffix, data)
		}
		if err == nil {
			err = os.Remove(next + suffix)
		}
		if err != nil {
			return fmt.Errorf("replace the agent's key: %w", err)
		}
	}
	return nil
}

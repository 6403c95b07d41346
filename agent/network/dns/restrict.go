package dns

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/network/dns/responder"
)

// Restrict lets exactly these clients resolve only the cluster's names. That applies when it returns, also to a
// DNS server that starts later, because the server looks for the client's file at each query for an outside name.
func (k *Keeper) Restrict(clients []netip.Addr) error {
	k.dirMu.Lock()
	defer k.dirMu.Unlock()
	if err := markClients(filepath.Join(k.chrootDir(), responder.RestrictedDir), clients); err != nil {
		return fmt.Errorf("apply NetworkPolicies to DNS queries: %w", err)
	}
	return nil
}

// markClients ensures that the directory has an empty file for each client, and no other file.
func markClients(dir string, clients []netip.Addr) error {
	missing := map[string]bool{}
	for _, client := range clients {
		missing[client.String()] = true
	}
	marks, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, mark := range marks {
		if missing[mark.Name()] {
			delete(missing, mark.Name())
		} else if err := os.Remove(filepath.Join(dir, mark.Name())); err != nil {
			return err
		}
	}
	if len(missing) == 0 {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	for name := range missing {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o644); err != nil {
			return err
		}
	}
	return nil
}

package restore

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// content is the backup that is restored. All parts of a restore share it, and it is empty until open has read it.
type content struct {
	backup *backup.Backup
	saved  backupcontent.Objects
}

// identity tells this backup from others.
func (c *content) identity() string {
	h := c.backup.Header
	return fmt.Sprintf("%s %d %s", h.ClusterID, h.Revision, h.Created.Format(time.RFC3339Nano))
}

// fetch downloads a scheduled backup from the listed machine that has it. That needs no running server.
func (t *restore) fetch(ctx context.Context) (err error) {
	if t.File != "" {
		return nil
	}
	var others []string
	for _, s := range t.Services(func(s *machine.Service) bool { return s.Role == layout.Server && s.Host.Err == nil }) {
		for _, dir := range []string{s.DataDir() + "/" + backup.LocalDir, machine.Merged(s.Settings, s.Host.Wanted[s.Role]).Get("backup-dir")} {
			names, err := machine.Query(ctx, s.Host, remote.List, dir)
			if machine.FailedThere(err) { // another directory or machine may have the backup
				t.Say("warning: cannot list the backups on %v", err)
			} else if err != nil {
				return err
			}
			names = slices.DeleteFunc(names, func(name string) bool {
				return !strings.HasPrefix(name, "shepherd-") || !strings.HasSuffix(name, ".backup")
			})
			if slices.Contains(names, t.Name) {
				return t.download(ctx, s, dir+"/"+t.Name)
			}
			others = append(others, names...)
		}
	}
	if len(others) == 0 {
		return fmt.Errorf("%s is not a file here, and the listed machines have no scheduled backups", t.Name)
	}
	slices.Sort(others) // by cluster and time
	slices.Reverse(others)
	return fmt.Errorf("%s is not a file here, nor a backup on the listed machines. They have, newest first: %s", t.Name, dialogue.Some(slices.Compact(others)))
}

func (t *restore) download(ctx context.Context, s *machine.Service, path string) (err error) {
	s.Host.Say("reading %s", path)
	if t.scratch, err = os.MkdirTemp("", "sheepctl-"); err != nil {
		return err
	}
	t.File = filepath.Join(t.scratch, t.Name)
	f, err := os.Create(t.File)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := machine.Stream(ctx, s.Host, remote.Read, path, nil, machine.CopyTo(f)); err != nil {
		return err
	}
	if len(t.Passphrase.Secret) == 0 {
		file := s.DataDir() + "/" + backup.PassphraseFile
		if !strings.HasPrefix(path, s.DataDir()+"/"+backup.LocalDir+"/") {
			file = cmp.Or(s.Settings.Get("backup-passphrase-file"), file)
		}
		text, err := s.Host.Read(ctx, file)
		if err != nil {
			return err
		}
		t.Passphrase = backup.ParsePassphrase([]byte(text))
	}
	return t.open()
}

// refuses reports whether the backup reserves an agent's name for another key than its own: the
// machine is blank, or has joined again since.
func (t *restore) refuses(ctx context.Context, s *machine.Service) (bool, error) {
	hash, err := keyOf(ctx, s)
	if err != nil {
		return false, err
	}
	return join.CheckNodeKey(t.backup.Store.View(), s.Name(), cmp.Or(hash, "none")) != nil, nil
}

// keyOf returns the hash of the key in an agent's certificate, or "" if it has none. It then joins with its token.
func keyOf(ctx context.Context, s *machine.Service) (string, error) {
	if !s.Member() {
		return "", nil
	}
	text, err := s.Host.Read(ctx, s.DataDir()+"/agent/agent.crt")
	if err != nil {
		return "", err
	}
	if certs, err := cert.ParseCertsPEM([]byte(text)); err == nil {
		return pki.CertKeyHash(certs[0]), nil
	}
	return "", nil
}

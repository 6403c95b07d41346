package deploy

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// fetch downloads a scheduled backup from the listed machine that has it. That needs no running server.
func (t *restore) fetch(ctx context.Context) (err error) {
	if t.File != "" {
		return nil
	}
	var others []string
	for _, s := range t.services(func(s *service) bool { return s.role == layout.Server && s.host.err == nil }) {
		for _, dir := range []string{s.dataDir() + "/" + backup.LocalDir, merged(s.settings, s.host.wanted[s.role]).Get("backup-dir")} {
			names, err := query(ctx, s.host, remote.List, dir)
			if failedThere(err) { // another directory or machine may have the backup
				t.say("warning: cannot list the backups on %v", err)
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
	return fmt.Errorf("%s is not a file here, nor a backup on the listed machines. They have, newest first: %s", t.Name, some(slices.Compact(others)))
}

func (t *restore) download(ctx context.Context, s *service, path string) (err error) {
	s.host.say("reading %s", path)
	if t.scratch, err = os.MkdirTemp("", "sheepctl-"); err != nil {
		return err
	}
	t.File = filepath.Join(t.scratch, t.Name)
	f, err := os.Create(t.File)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := stream(ctx, s.host, remote.Read, path, nil, copyTo(f)); err != nil {
		return err
	}
	if len(t.Passphrase.Secret) == 0 {
		file := s.dataDir() + "/" + backup.PassphraseFile
		if !strings.HasPrefix(path, s.dataDir()+"/"+backup.LocalDir+"/") {
			file = cmp.Or(s.settings.Get("backup-passphrase-file"), file)
		}
		text, err := s.host.read(ctx, file)
		if err != nil {
			return err
		}
		t.Passphrase = backup.ParsePassphrase([]byte(text))
	}
	return t.open()
}

// refuses reports whether the backup reserves an agent's name for another key than its own: the
// machine is blank, or has joined again since.
func (t *restore) refuses(ctx context.Context, s *service) (bool, error) {
	hash := "none"
	if s.member() {
		text, err := s.host.read(ctx, s.dataDir()+"/agent/agent.crt")
		if err != nil {
			return false, err
		}
		if certs, err := cert.ParseCertsPEM([]byte(text)); err == nil { // else it joins with its token
			hash = pki.CertKeyHash(certs[0])
		}
	}
	return join.CheckNodeKey(t.backup.Store.View(), s.name(), hash) != nil, nil
}

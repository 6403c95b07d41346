package machine

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// disk is a machine whose files are below a directory.
type disk struct {
	Simulation
	root string
}

func (d disk) Executor(string) remote.Server {
	s := remote.Server{}
	remote.Handle(s, remote.Stat, func(_ *remote.Call, name string) (remote.Existence, error) {
		info, err := os.Stat(d.root + name)
		return remote.Existence{Exists: err == nil, IsDir: err == nil && info.IsDir()}, nil
	})
	remote.Handle(s, remote.List, func(_ *remote.Call, dir string) ([]string, error) {
		return fs.Glob(os.DirFS(d.root+dir), "*")
	})
	remote.Handle(s, remote.Read, func(c *remote.Call, name string) (bool, error) {
		text, err := os.ReadFile(d.root + name)
		if errors.Is(err, fs.ErrNotExist) {
			return false, nil
		}
		_, errWrite := c.Output.Write(text)
		return true, errors.Join(err, errWrite)
	})
	remote.Handle(s, remote.Remove, func(_ *remote.Call, name string) (remote.None, error) {
		return remote.None{}, os.RemoveAll(d.root + name)
	})
	remote.Handle(s, remote.MakeDir, func(_ *remote.Call, dir string) (remote.None, error) {
		return remote.None{}, os.MkdirAll(d.root+dir, 0o700)
	})
	remote.Handle(s, remote.Write, func(_ *remote.Call, f remote.File) (remote.None, error) {
		return remote.None{}, os.WriteFile(d.root+f.Path, nil, f.Mode)
	})
	return s
}

// eraseOn erases the cluster "ours" on a machine with these files. It returns what it has found, and the files that stay.
func eraseOn(t *testing.T, files map[string]string) (Credentials, string) {
	t.Helper()
	d := disk{root: t.TempDir()}
	for name, text := range files {
		if err := errors.Join(os.MkdirAll(filepath.Dir(d.root+name), 0o700), os.WriteFile(d.root+name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	h := &Host{Link: NewLink(dialogue.NewConsole(io.Discard))}
	h.Link.options.Simulation = d
	found, err := h.FindCredentials(t.Context(), "ours", []string{"/data"})
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Erase(t.Context(), found); err != nil {
		t.Fatal(err)
	}
	var left []string
	for name := range files {
		if _, err := os.Stat(d.root + name); err == nil {
			left = append(left, name)
		}
	}
	slices.Sort(left)
	return found, strings.Join(left, " ")
}

const ourRecord = `{"clusterID": "ours"}`

func TestEraseLeavesNoCredentialAndAllData(t *testing.T) {
	found, left := eraseOn(t, map[string]string{
		"/data/set-aside/server-1/server.json": ourRecord, "/data/set-aside/server-1/admin.kubeconfig": "",
		"/data/set-aside/server-1/server.yaml":     "backup-passphrase-file: /etc/shepherd/words\ntoken-file: /mnt/token\n",
		"/data/set-aside/server-0/pki/ca.key":      "", // its record is lost
		"/data/set-aside/agent-1/agent/agent.json": ourRecord, "/data/set-aside/agent-1/agent.token": "",
		"/data/backup-passphrase": "", "/data/superseded/old/data.keys": "", "/data/damaged/data.keys": "", "/etc/shepherd/words": "",

		"/data/backups/one": "", "/data/local-volumes/pvc/file": "", "/mnt/token": "",
		"/data/set-aside/server-9/server.json": `{"clusterID": "another"}`,
	})
	if want := "/data/backups/one /data/local-volumes/pvc/file /data/set-aside/server-9/server.json /mnt/token"; left != want {
		t.Errorf("left: %s\nwant: %s", left, want)
	}
	if !found.OfServer || !slices.Equal(found.Foreign, []string{"/mnt/token"}) {
		t.Errorf("got %+v", found)
	}
}

func TestEraseSparesAServerThatIsInUse(t *testing.T) {
	found, left := eraseOn(t, map[string]string{
		"/data/server.json": ourRecord, "/data/backup-passphrase": "", "/data/set-aside/server-1/server.json": ourRecord,
		"/data/set-aside/agent-1/agent/agent.json": ourRecord,
	})
	if want := "/data/backup-passphrase /data/server.json /data/set-aside/server-1/server.json"; left != want || found.OfServer {
		t.Errorf("left: %s\nwant: %s\nfound: %+v", left, want, found)
	}
}

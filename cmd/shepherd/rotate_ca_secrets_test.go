package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
)

// withOwnKubeconfig returns a terminal with a copy of a server's kubeconfig.
func withOwnKubeconfig(t *testing.T, s *testServer) (terminal, *testServer) {
	laptop := &testServer{dir: t.TempDir()}
	text, err := os.ReadFile(filepath.Join(s.dir, join.KubeconfigFile))
	check(t, err)
	check(t, os.WriteFile(filepath.Join(laptop.dir, join.KubeconfigFile), text, 0o600))
	return terminal{t, laptop}, laptop
}

// TestRotateCAChangesThePassphrase has the passphrase file of a server's disk, and the whole target.
func TestRotateCAChangesThePassphrase(t *testing.T) {
	a, _, _ := calmServers(t)
	a.awaitVoters(3)
	ctl, laptop := withOwnKubeconfig(t, a)
	target := t.TempDir()
	stolen, next, third := filepath.Join(laptop.dir, "stolen"), filepath.Join(laptop.dir, "next"), filepath.Join(laptop.dir, "third")
	ctl.ok("backup passphrase " + stolen)
	ctl.ok("backup schedule --to " + target)
	list := func() []string {
		files, err := filepath.Glob(target + "/*.backup")
		check(t, err)
		return files
	}
	opens := func(passphraseFile, file string) bool {
		p, err := backup.LoadPassphrase(passphraseFile)
		check(t, err)
		if _, err = p.Open(file); !errors.Is(err, backup.ErrPassphrase) {
			check(t, err)
		}
		return err == nil
	}

	ctl.fails("cluster rotate-ca", "nothing was changed", "--new-passphrase-file")
	ctl.fails("cluster rotate-ca --new-passphrase-file "+stolen, "nothing was changed", "has used this passphrase")
	ctl.fails("cluster rotate-ca --new-passphrase-file "+target, "nothing was changed", "is a directory")
	earlier := list()
	ctl.ok("cluster rotate-admin")
	readAdmin(t, laptop.dir).advanceTo(a, join.CAIssue)
	ctl.fails("backup now", "stay on the servers", "let `sheepctl cluster rotate-ca` finish")
	ctl.fails("cluster rotate-ca", "is in progress", "--new-passphrase-file")
	if now := list(); len(earlier) == 0 || !slices.Equal(now, earlier) {
		t.Fatalf("the target had %q, and has %q", earlier, now)
	}

	ctl.ok("cluster rotate-ca --new-passphrase-file "+next, "saved a new backup passphrase", "uploaded again", "has a backup with that passphrase")
	ctl.ok("backup now")
	for _, file := range list() {
		if old, fresh := opens(stolen, file), opens(next, file); old != slices.Contains(earlier, file) || !fresh {
			t.Errorf("%s opens with the old passphrase: %v, and with the new file: %v", file, old, fresh)
		}
	}
	if info, err := os.Stat(next); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the new file: %v, %v", info, err)
	}
	ctl.fails("cluster rotate-ca --new-passphrase-file "+next, "has used this passphrase")

	t.Log("without a target the passphrase stays, and no later target gets it")
	ctl.ok("backup schedule --to none")
	ctl.ok("cluster rotate-ca", "The backup passphrase is the old one")
	ctl.fails("backup schedule --to "+target, "from before `sheepctl cluster rotate-ca`")
	check(t, os.WriteFile(third, []byte("a third passphrase\n"), 0o600))
	ctl.ok("backup schedule --yes --passphrase-file " + third)
	ctl.ok("backup schedule --to " + target)
}

// TestRotateCAPausesAServersOwnBackups writes the old passphrase again, as a configuration manager does, and then a new one.
func TestRotateCAPausesAServersOwnBackups(t *testing.T) {
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "pass")
	write := func(passphrase string) { check(t, os.WriteFile(file, []byte(passphrase+"\n"), 0o600)) }
	newest := func() string {
		files, err := filepath.Glob(dir + "/*.backup")
		check(t, err)
		return slices.Max(append(files, ""))
	}
	awaitBackupAfter := func(earlier string) {
		eventually(t, time.Minute, "a new backup", func() error {
			if newest() == earlier {
				return errors.New("there is none")
			}
			return nil
		})
	}
	write("the stolen one")
	a := newServer(t, "a").run(t, "--bootstrap", "--backup-dir", dir, "--backup-interval", "2s", "--backup-passphrase-file", file)
	a.awaitReady()
	awaitBackupAfter("")
	ctl, _ := withOwnKubeconfig(t, a)
	ctl.ok("cluster rotate-ca", "The servers' own backups in a:"+dir+" pause")

	refusals := func() int { return strings.Count(a.out.String(), "--backup-passphrase-file is from before") }
	write("the stolen one")
	before := refusals()
	eventually(t, time.Minute, "two more refusals", func() error {
		if refusals() < before+2 {
			return errors.New("the server has logged fewer")
		}
		return nil
	})
	paused := newest()
	write("a new one")
	awaitBackupAfter(paused)
}

const privateSite = `{"apiVersion":"networking.k8s.io/v1","kind":"Ingress","metadata":{"name":"%[1]s","annotations":{"shepherd.io/issuer":"private"}},
	"spec":{"ingressClassName":"shepherd","tls":[{"hosts":["%[1]s.internal"],"secretName":"%[1]s"}],
	"rules":[{"host":"%[1]s.internal","http":{"paths":[{"path":"/","pathType":"Prefix","backend":{"service":{"name":"web","port":{"number":80}}}}]}}]}}`

// TestRotateCANamesTheGrants follows the printed command.
func TestRotateCANamesTheGrants(t *testing.T) {
	a := newServer(t, "a").run(t, "--bootstrap")
	a.awaitReady()
	ctl, laptop := withOwnKubeconfig(t, a)
	ctl.ok("access grant ann --role view --namespace default --expires 90d --file " + filepath.Join(laptop.dir, "old"))
	lines := strings.Split(strings.TrimSpace(ctl.ok("cluster rotate-ca")), "\n")
	ctl.ok("access list", "NeedsRenewal")
	renewed := filepath.Join(laptop.dir, "renewed")
	ctl.ok(strings.TrimPrefix(strings.TrimSpace(lines[len(lines)-1]), "sheepctl ") + " --file " + renewed)
	ctl.ok("access list", "Active", "view in namespace default")
	ctl.ok("get configmaps --kubeconfig " + renewed)
}

// TestRotateCANamesThePrivateCA follows the printed command.
func TestRotateCANamesThePrivateCA(t *testing.T) {
	a, _, _ := calmServers(t)
	a.awaitVoters(3)
	ctl, laptop := withOwnKubeconfig(t, a)
	manifest := filepath.Join(laptop.dir, "sites")
	check(t, os.WriteFile(manifest, []byte(fmt.Sprintf(privateSite, "shop")+fmt.Sprintf(privateSite, "wiki")), 0o600))
	ctl.ok("create -f " + manifest)
	awaitRoot := func(not string) (root string) {
		eventually(t, time.Minute, "the sites' certificates", func() error {
			out, ok := sheepctl(t)(laptop, "get", "secret", "shop", "wiki", `-ojsonpath={.items[*].data.ca\.crt}`)
			roots := strings.Fields(out)
			if !ok || len(roots) != 2 || roots[0] != roots[1] || roots[0] == not {
				return errors.New(out)
			}
			root = roots[0]
			return nil
		})
		return root
	}
	old := awaitRoot("")
	out := ctl.ok("cluster rotate-ca")
	_, rest, isNamed := strings.Cut(out, "kube-system/ingress-ca, keeps its key")
	if !isNamed {
		t.Fatal(out)
	}
	for command := range strings.SplitSeq(strings.Split(rest, "\n")[1], "&&") {
		ctl.ok(strings.TrimPrefix(strings.TrimSpace(command), "sheepctl "))
	}
	awaitRoot(old)
}

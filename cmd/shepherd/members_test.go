package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// programs are those that tests have asked for, by package. TestMain removes their directory.
var programs struct {
	sync.Mutex
	dir   string
	built map[string]bool
}

// buildProgram builds a package once for all tests, and returns the program's path.
func buildProgram(t *testing.T, pkg string) string {
	t.Helper()
	testenv.Long(t)
	programs.Lock()
	defer programs.Unlock()
	if programs.dir == "" {
		dir, err := os.MkdirTemp("", "shepherd-programs-")
		check(t, err)
		programs.dir, programs.built = dir, map[string]bool{}
	}
	path := filepath.Join(programs.dir, filepath.Base(pkg))
	if !programs.built[pkg] {
		build := exec.Command("go", "build", "-o", path, pkg)
		build.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			t.Fatalf("build %s: %v\n%s", pkg, err, out)
		}
		programs.built[pkg] = true
	}
	return path
}

// buildSheepctl returns the path of the client program.
func buildSheepctl(t *testing.T) string {
	t.Helper()
	return buildProgram(t, "../sheepctl")
}

// TestRemoveAndReplace runs the commands about members as an administrator does:
// a server is removed while it runs, it says so and ends, and the same machine
// joins again under its name with an empty directory.
func TestRemoveAndReplace(t *testing.T) {
	program := buildSheepctl(t)
	a, b, c := calmServers(t)
	a.awaitVoters(3)
	sheepctl := func(args ...string) (string, int) {
		cmd := exec.Command(program, append([]string{"--kubeconfig", filepath.Join(a.dir, join.KubeconfigFile), "cluster"}, args...)...)
		out, err := cmd.CombinedOutput()
		if err != nil && cmd.ProcessState == nil {
			t.Fatal(err)
		}
		return string(out), cmd.ProcessState.ExitCode()
	}
	expect := func(code int, want string, args ...string) string {
		t.Helper()
		out, got := sheepctl(args...)
		if got != code || !strings.Contains(out, want) {
			t.Errorf("%v: exit %d, want %d with %q: %s", args, got, code, want, out)
		}
		return out
	}

	if out := expect(0, "VOTE", "members"); strings.Count(out, "voter") != 3 {
		t.Errorf("members: %s", out)
	}
	expect(0, "server/b\n", "members", "-o", "name")
	expect(0, "suffrage: voter", "members", "-o", "yaml")
	expect(1, "unknown output format", "members", "-o", "xml")
	var list struct{ Items []struct{ Name, ID string } }
	if err := json.Unmarshal([]byte(expect(0, "ServerList", "members", "-o", "json")), &list); err != nil || len(list.Items) != 3 {
		t.Fatalf("members: %+v, %v", list, err)
	}
	oldC := list.Items[slices.IndexFunc(list.Items, func(m struct{ Name, ID string }) bool { return m.Name == "c" })].ID
	expect(1, "sheepctl cluster transfer", "remove", "a", "--server-only")
	for _, flags := range [][]string{nil, {"--yes"}, {"--dry-run"}, {"--timeout=1m"}, {"--ssh-user=admin"}, {"--machine=false"}} {
		const both = "give --server-only to remove only the server, or --machine"
		expect(1, both, append([]string{"remove", "c"}, flags...)...)
		expect(1, both, append([]string{"remove", oldC}, flags...)...)
	}
	expect(1, "give one of them", "remove", "c", "--server-only", "--machine")
	expect(1, "there is no server nobody", "remove", "nobody")
	expect(1, "there is no server nobody", "remove", "nobody", "--server-only")
	expect(0, "is already a voter", "promote", "b")
	expect(1, "no such server", "promote", "nobody")

	// Without c, b must answer.
	b.kill()
	expect(1, "would lose its quorum", "remove", "c", "--server-only", "--yes")
	b.run(t)
	b.awaitReady()
	a.awaitVoters(3)

	expect(0, "server c was removed", "remove", "server/c", "--server-only", "--yes")
	expect(0, "was removed at", "remove", "c", "--server-only")
	expect(0, "was removed at", "remove", "c")
	if code := c.wait(20 * time.Second); code != 1 || !strings.Contains(c.out.String(), "this server was removed from the cluster") || !strings.Contains(c.out.String(), "empty its data directory") {
		t.Errorf("the removed server: exit %d, %s", code, c.out)
	}
	c.run(t) // as systemd does: it ends again, with the same reason
	if code := c.wait(20 * time.Second); code != 1 || !strings.Contains(c.out.String(), "this server was removed from the cluster") {
		t.Errorf("the removed server, started again: exit %d, %s", code, c.out)
	}
	if st := a.awaitVoters(2); len(st.Members) != 2 || st.Leader != "a" {
		t.Errorf("after the removal: %+v", st)
	}

	// The machine comes back under its name with an empty directory.
	again := newServer(t, "c")
	again.address = c.address
	again.joinVia(t, b)
	st := a.awaitVoters(3)
	for _, m := range st.Members {
		if m.Name == "c" && m.ID == oldC {
			t.Errorf("the removed ID %s came back", oldC)
		}
	}
	if code, body, err := again.post("after"); err != nil || code != http.StatusCreated {
		t.Errorf("a write through the new server: %d %s %v", code, body, err)
	}
}

// TestRotateToken: a token that leaked is refused at once, the one that the
// command names lets a server in, and the other server has made its own.
func TestRotateToken(t *testing.T) {
	ctl := sheepctl(t)
	a := bootstrap(t, "a")
	b := newServer(t, "b").joinVia(t, a)
	read := func(s *testServer, role pki.Role) string {
		text, err := os.ReadFile(s.token(role))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	server, agent := read(a, pki.RoleServer), read(a, pki.RoleAgent)
	leaked := filepath.Join(t.TempDir(), "leaked")
	if err := os.WriteFile(leaked, []byte(server), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, ok := ctl(b, "cluster", "rotate-token", "admin"); ok {
		t.Errorf("for a role that has none: %s", out)
	}
	if out, ok := ctl(b, "cluster", "rotate-token", "server"); !ok || !strings.Contains(out, b.token(pki.RoleServer)+" of server b") {
		t.Fatalf("rotate-token: %s", out)
	}
	c := newServer(t, "c")
	c.run(t, "--join", a.address, "--token-file", leaked)
	if code := c.wait(20 * time.Second); code != 1 || !strings.Contains(c.out.String(), "the token is not valid in this cluster") {
		t.Errorf("with the old token: exit %d, %s", code, c.out)
	}
	c.joinVia(t, b)
	eventually(t, 20*time.Second, "another token at server a", func() error {
		if read(a, pki.RoleServer) == server {
			return &unexpected{"it is the old one"}
		}
		return nil
	})
	if read(a, pki.RoleAgent) != agent {
		t.Error("the agents' token was replaced, too")
	}
	if out, ok := ctl(a, "cluster", "rotate-token"); !ok || strings.Count(out, "of server a") != 2 || read(a, pki.RoleAgent) == agent {
		t.Errorf("rotate-token: %s", out)
	}
}

// TestRebuildAndMove wipes a server and starts it again with the command that it
// first joined with, and lets another one come back at another address: neither
// needs anything else, nor a change of leader.
//
//gate:proves rejoin new-address
func TestRebuildAndMove(t *testing.T) {
	a, b, c := calmServers(t)
	before := a.awaitVoters(3)
	if before.Leader != "a" {
		t.Errorf("leader %q after two servers joined", before.Leader)
	}
	b.kill()
	if err := os.RemoveAll(b.dir); err != nil {
		t.Fatal(err)
	}
	b.joinVia(t, a)
	rebuilt := a.awaitVoters(3)
	for i, m := range rebuilt.Members {
		if (m.ID == before.Members[i].ID) != (m.Name != "b") || m.Address != before.Members[i].Address {
			t.Errorf("member %+v was %+v", m, before.Members[i])
		}
	}

	c.kill()
	c.address = freeAddress(t)
	c.run(t)
	c.awaitReady()
	eventually(t, 20*time.Second, "the move", func() error {
		st, err := a.status()
		if err != nil {
			return err
		}
		if m := st.Members[2]; m.Address != c.address || !m.Healthy || m.ID != before.Members[2].ID {
			return &unexpected{fmt.Sprintf("%+v", m)}
		}
		return nil
	})
	if st := a.awaitVoters(3); st.Leader != before.Leader || st.Term != before.Term {
		t.Errorf("the leader changed: %s in term %d, then %s in term %d", before.Leader, before.Term, st.Leader, st.Term)
	}
	if code, body, err := c.post("moved"); err != nil || code != http.StatusCreated {
		t.Errorf("a write through the moved server: %d %s %v", code, body, err)
	}
}

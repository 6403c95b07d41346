package main

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/join"
)

// TestAllServersMove stops three servers and starts each at another address, two
// of them at each other's: no one finds another, and one command, given to one of
// them, brings them together.
// All that was written is there, and the configuration has the new addresses.
//
//gate:ci a server could not take another's former address
func TestAllServersMove(t *testing.T) {
	program := buildSheepctl(t)
	a := bootstrap(t, "a")
	b := newServer(t, "b").joinVia(t, a)
	c := newServer(t, "c").joinVia(t, a)
	stranger := bootstrap(t, "stranger")
	servers := []*testServer{a, b, c}
	before := a.awaitVoters(3)
	for i, s := range servers {
		if err := created(s.post(fmt.Sprintf("before-%d", i))); err != nil {
			t.Fatal(err)
		}
	}
	for _, s := range servers {
		s.kill()
	}
	a.address, b.address, c.address = freeAddress(t), c.address, b.address
	for _, s := range servers {
		s.run(t)
	}
	meet := func(addresses ...string) (string, int) {
		args := append([]string{"--kubeconfig", filepath.Join(b.dir, join.KubeconfigFile), "cluster", "meet"}, addresses...)
		cmd := exec.Command(program, args...)
		out, err := cmd.CombinedOutput()
		if err != nil && cmd.ProcessState == nil {
			t.Fatal(err)
		}
		return string(out), cmd.ProcessState.ExitCode()
	}
	eventually(t, 20*time.Second, "each says that it is alone, and what to do", func() error {
		for _, s := range servers {
			st, err := s.status()
			if err != nil {
				return err
			}
			if st.Leader != "" || !strings.Contains(st.Message, "1 of 3 voters respond") || !strings.Contains(st.Message, "sheepctl cluster meet") {
				return fmt.Errorf("%+v", st)
			}
		}
		return nil
	})

	// What is of no use is refused, each for its reason, and changes nothing.
	nobody := freeAddress(t)
	if out, code := meet("127.0.0.1:nonsense"); code != 1 || !strings.Contains(out, `"127.0.0.1:nonsense"`) {
		t.Errorf("an address with a bad port: exit %d: %s", code, out)
	}
	out, code := meet(nobody, stranger.address)
	for _, want := range []string{
		nobody, "connection refused", stranger.address, "certificate of another cluster",
		"1 of 3 voters respond", "1 more needed to elect a leader", "not every address belongs to a member",
	} {
		if code != 1 || !strings.Contains(out, want) {
			t.Errorf("useless addresses: exit %d, without %q: %s", code, want, out)
		}
	}
	if out, code := meet(); code != 1 || !strings.Contains(out, "meet ADDRESS...") {
		t.Errorf("no address: exit %d, %s", code, out)
	}

	// Every server can be the one that is asked, and be named as well.
	for range 2 { // again is no error
		out, code := meet(a.address, b.address, c.address)
		if code != 0 || !strings.Contains(out, "3 of 3 voters respond") || strings.Count(out, "met\n") != 3 {
			t.Fatalf("exit %d: %s", code, out)
		}
	}
	for _, s := range servers {
		s.awaitReady()
	}
	after := a.awaitVoters(3)
	eventually(t, 20*time.Second, "the configuration has the new addresses", func() (err error) {
		if after, err = a.status(); err != nil {
			return err
		}
		for i, m := range after.Members {
			if m.ID != before.Members[i].ID || m.Address != servers[i].address || !m.Healthy {
				return fmt.Errorf("%+v was %+v and is at %s", m, before.Members[i], servers[i].address)
			}
		}
		return nil
	})
	for i, s := range servers {
		if err := created(s.post(fmt.Sprintf("after-%d", i))); err != nil {
			t.Error(err)
		}
		for j := range servers {
			if code, body, err := s.get(fmt.Sprintf("/api/v1/namespaces/default/configmaps/before-%d", j)); err != nil || code != http.StatusOK {
				t.Errorf("%s has lost a write: %d %s %v", s.name, code, body, err)
			}
		}
	}
	// A restart finds them where the configuration has them now.
	c.kill()
	c.run(t)
	c.awaitReady()
	a.awaitVoters(3)
}

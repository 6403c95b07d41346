package main

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"
)

// c is off while d replaces b, and a dies. c and d are then two sound voters of three.
//
//gate:ci two sound voters of three elected nobody
func TestServerThatMissedAReplacementVotes(t *testing.T) {
	ctl := sheepctl(t)
	a := bootstrap(t, "a")
	b, c := newServer(t, "b").joinVia(t, a), newServer(t, "c").joinVia(t, a)
	c.awaitVoters(3)
	c.kill()
	newServer(t, "d").joinVia(t, a)
	a.awaitVoters(3) // without c
	eventually(t, 30*time.Second, "b is removed", func() error {
		for _, args := range [][]string{{"cluster", "transfer", "a"}, {"cluster", "remove", "b", "--server-only", "--yes"}} {
			if out, ok := ctl(a, args...); !ok {
				return errors.New(out)
			}
		}
		return nil
	})
	a.writeSecrets(1, 20)
	a.kill()
	b.kill()

	p := start(t, nil, "recover", "--data-dir", c.dir)
	if code := p.wait(time.Minute); code != 1 || !strings.Contains(p.out.String(), "server d runs at") {
		t.Fatalf("a recovery of c beside d exits with %d: %s", code, p.out)
	}
	c.run(t)
	c.awaitReady()
	if code, body, err := c.get("/api/v1/namespaces/default/secrets/s20"); code != http.StatusOK || err != nil {
		t.Errorf("the last acknowledged write: %d %s %v", code, body, err)
	}
	c.writeSecrets(21, 21)
}

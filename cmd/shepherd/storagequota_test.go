package main

import (
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// joinLimited adds a server with that much memory to the cluster of s.
func (s *limitedServer) joinLimited(name string, bytes int) *limitedServer {
	return limitedTo(s.t, bytes, newServer(s.t, name), "--join", s.address, "--token-file", s.token(pki.RoleServer))
}

// fill creates up to n ConfigMaps of nearly 1 MiB, and returns how many the storage quota has let in.
func (s *limitedServer) fill(n int) int {
	s.t.Helper()
	create := call{method: "POST", path: "/api/v1/namespaces/default/configmaps", media: mediaJSON,
		body: `{"metadata":{"generateName":"c"},"data":{"a":"` + strings.Repeat("x", 1023<<10) + `"}}`}
	for i := range n {
		resp, err := s.open(create, i)
		if err != nil && strings.Contains(err.Error(), "storage quota exceeded") {
			return i
		}
		check(s.t, err)
		check(s.t, resp.Body.Close())
	}
	return n
}

//gate:ci a large leader's state killed its followers
func TestStorageQuotaFollowsTheSmallestVoter(t *testing.T) {
	a := limitedTo(t, 4<<30, newServer(t, "a"), "--bootstrap")
	b, c := a.joinLimited("b", 4<<30), a.joinLimited("c", 305<<20)
	a.awaitVoters(3)
	if got := a.fill(40); got != 30 {
		t.Fatalf("%d MiB were stored, want 30", got)
	}
	a.awaitVoters(3)

	// The next leader has never heard from the small voter.
	for _, s := range []*limitedServer{c, b, a} {
		s.kill()
	}
	a.runAs(t, a.group.enter)
	b.runAs(t, b.group.enter)
	b.awaitReady()
	if got := b.fill(1); got != 0 {
		t.Errorf("%d MiB more were stored while the small voter was down", got)
	}
}

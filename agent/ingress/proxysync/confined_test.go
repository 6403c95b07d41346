//go:build !race

package proxysync

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// Files for request bodies and the copying between sockets need system calls that nothing else does.
func TestTheConfinedProxyBuffersAndPassesThrough(t *testing.T) {
	n := newNode(t)
	if spare, err := disks.Spare(t.TempDir(), diskspace.Copy); err != nil {
		t.Fatal(err)
	} else if spare.Bytes < 64<<20 {
		t.Skip("the temporary directory's disk is nearly full")
	}
	lengths := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		received, err := io.Copy(io.Discard, r.Body)
		fmt.Fprint(w, r.ContentLength, received, err)
	})
	s, _ := n.run("a")
	for scheme, backend := range map[string]*httptest.Server{"http": httptest.NewServer(lengths), "https": httptest.NewTLSServer(lengths)} {
		defer backend.Close()
		table := n.table(routetable.Rule{Targets: []routetable.Target{{Backend: "web", Weight: 1}}})
		endpoint := routetable.Endpoint{Address: netip.MustParseAddrPort(backend.Listener.Addr().String()), Ready: true}
		table.Backends.Set("web", routetable.Backend{Endpoints: []routetable.Endpoint{endpoint}})
		want := "1048576 1048576 <nil>"
		if l := &table.Listeners[0]; scheme == "https" {
			l.TLS, l.Hosts[0].Passthrough, want = true, &routetable.Passthrough{Backend: "web"}, "-1 1048576 <nil>"
		}
		transport := backend.Client().Transport.(*http.Transport).Clone()
		transport.DisableKeepAlives = true
		if scheme == "https" {
			transport.TLSClientConfig.ServerName = "example.com"
		}
		s.Set(table)
		testenv.Eventually(t, "an upload by "+scheme, func() error {
			response, err := (&http.Client{Transport: transport}).Post(scheme+"://"+n.address.String(), "application/json", io.MultiReader(strings.NewReader(strings.Repeat("x", 1<<20))))
			if err != nil {
				return err
			}
			defer response.Body.Close()
			if got, err := io.ReadAll(response.Body); err != nil || string(got) != want {
				return fmt.Errorf("the backend says %q (%v), want %q", got, err, want)
			}
			return nil
		})
	}
}

package backup

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/pki/pkitest"
)

// TestRecoverTakesNobodyForLostWhoAnswers: only a member that cannot be
// connected to is lost. What another one says, or does not, is no reason to
// begin a second cluster beside it; nor is a clock that lost the time.
func TestRecoverTakesNobodyForLostWhoAnswers(t *testing.T) {
	t.Parallel()
	c := pkitest.New(t)
	c.Now = func() time.Time { return time.Now().AddDate(1, 0, 0) } // as seen by a machine that is back in the past
	says := func(code int, body string) string {
		srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(code)
			w.Write([]byte(body))
		}))
		cert, err := c.Server("b-00000002").GetCertificate(nil)
		if err != nil {
			t.Fatal(err)
		}
		srv.TLS = &tls.Config{Certificates: []tls.Certificate{*cert}}
		srv.StartTLS()
		t.Cleanup(srv.Close)
		return srv.Listener.Addr().String()
	}
	mute, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer mute.Close()
	// The port of a client refuses connections. Unlike a closed listener's, it is given to no other listener.
	gone, err := net.Dial("tcp", mute.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer gone.Close()
	go func() {
		for {
			conn, err := mute.Accept()
			if err != nil {
				return
			}
			conn.Close()
		}
	}()
	for _, tc := range []struct{ name, address, want string }{
		{"gone", gone.LocalAddr().String(), ""},
		{"leads", says(http.StatusOK, `{"leader":"b","term":7}`), "b is the leader in term 7"},
		{"follows nobody", says(http.StatusOK, `{}`), "2 of 2 votes"},
		{"refuses", says(http.StatusUnauthorized, `{"message":"the certificate has expired"}`), "the certificate has expired"},
		{"is busy", says(http.StatusServiceUnavailable, ""), "503"},
		{"says nothing", mute.Addr().String(), "stop that one first"},
	} {
		r := &recovery{out: Recovery{Server: wire.Server{ID: "a-00000001"}, Left: []wire.Server{{ID: "b-00000002", Name: "b", Address: tc.address}}}}
		r.conf.Servers = []raft.Server{{ID: "a-00000001"}, {ID: "b-00000002"}}
		err := r.checkLost(t.Context(), &join.Home{CA: c.CA, Admin: c.Source(pki.RoleAdmin, pki.AdminUser, time.Hour, c.Now())})
		if tc.want == "" && err != nil || tc.want != "" && (!errors.Is(err, ErrQuorum) || !strings.Contains(err.Error(), tc.want)) {
			t.Errorf("the other one %s: %v", tc.name, err)
		}
	}
}

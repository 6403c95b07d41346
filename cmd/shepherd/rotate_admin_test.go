package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// adminCopy is what a kubeconfig held when it was read.
type adminCopy struct {
	t      *testing.T
	config *rest.Config
}

func readAdmin(t *testing.T, dir string) adminCopy {
	t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(dir, join.KubeconfigFile))
	check(t, err)
	return adminCopy{t, config}
}

// send makes a request, "METHOD PATH", on a new connection.
func (a adminCopy) send(s *testServer, request string, body []byte) (*http.Response, error) {
	config, err := rest.TLSConfigFor(a.config)
	check(a.t, err)
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(a.t.Context(), method, "https://"+s.address+path, bytes.NewReader(body))
	check(a.t, err)
	res, err := (&http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: len(config.NextProtos) == 0}).RoundTrip(req)
	if err == nil {
		a.t.Cleanup(func() { res.Body.Close() })
	}
	return res, err
}

func (a adminCopy) want(status int, s *testServer, request string, body ...byte) io.Reader {
	a.t.Helper()
	res, err := a.send(s, request, body)
	check(a.t, err)
	if res.StatusCode != status {
		a.t.Fatalf("%s at %s: status %d, want %d", request, s.name, res.StatusCode, status)
	}
	return res.Body
}

// interrupted returns the credentials that a rotation leaves if it stops before the revocation.
func (a adminCopy) interrupted(s *testServer) adminCopy {
	a.t.Helper()
	key, err := pki.NewKey()
	check(a.t, err)
	csr, err := pki.NewCSR(key, nil)
	check(a.t, err)
	body, err := json.Marshal(wire.RenewRequest{CSR: string(csr)})
	check(a.t, err)
	var issued wire.RenewResponse
	check(a.t, json.NewDecoder(a.want(http.StatusOK, s, "POST "+join.PathAdminCertificate, body...)).Decode(&issued))
	a.config = rest.CopyConfig(a.config)
	a.config.CertData = []byte(issued.Certificate)
	a.config.KeyData, err = pki.EncodeKey(key)
	check(a.t, err)
	return a
}

const listSecrets = "GET /api/v1/secrets"

func TestRotateAdmin(t *testing.T) {
	a, b, c := calmServers(t)
	a.awaitVoters(3)
	laptop := &testServer{dir: t.TempDir()}
	text, err := os.ReadFile(filepath.Join(a.dir, join.KubeconfigFile))
	check(t, err)
	check(t, os.WriteFile(filepath.Join(laptop.dir, join.KubeconfigFile), text, 0o600))
	ctl, oldA, oldC := terminal{t, laptop}, readAdmin(t, a.dir), readAdmin(t, c.dir)
	oldC.config.NextProtos = []string{"http/1.1"}
	colleague := filepath.Join(laptop.dir, "colleague")
	ctl.ok("access grant colleague --role cluster-admin --file " + colleague)
	ctl.fails("cluster rotate-admin --kubeconfig "+colleague, "nothing was revoked", "no administrator certificate")
	oldA.want(http.StatusBadRequest, a, "POST "+join.PathAdminCertificate, '{', '}')

	t.Log("a rotation while c is down")
	old, ended := []adminCopy{oldA, oldC, oldA.interrupted(b)}, make(chan error, 6)
	for _, holder := range old {
		for _, s := range []*testServer{a, b} {
			watch := holder.want(http.StatusOK, s, listSecrets+"?watch=true")
			go func() {
				_, err := io.Copy(io.Discard, watch)
				ended <- err
			}()
		}
	}
	c.kill()
	ctl.ok("cluster rotate-admin", "server a refuses", "server b refuses", "server c does not respond")
	readAdmin(t, b.dir).want(http.StatusOK, a, listSecrets)
	eventually(t, 20*time.Second, "open watches", func() error {
		if len(ended) < cap(ended) {
			return fmt.Errorf("%d have ended", len(ended))
		}
		return nil
	})
	c.run(t).awaitReady()
	first := readAdmin(t, laptop.dir)
	for _, s := range []*testServer{a, b, c} {
		for _, holder := range old {
			for _, request := range []string{
				listSecrets, "DELETE /api/v1/namespaces/default/secrets", "GET /metrics", "GET " + wire.PathStatus, "GET " + backup.Path,
				"POST " + wire.PathRotateToken, "POST " + join.PathAdminCertificate, "POST " + join.PathRotateAdmin,
			} {
				holder.want(http.StatusUnauthorized, s, request)
			}
		}
		first.want(http.StatusOK, s, listSecrets)
		readAdmin(t, c.dir).want(http.StatusOK, s, listSecrets)
	}
	if bytes.Equal(readAdmin(t, c.dir).config.KeyData, oldC.config.KeyData) {
		t.Error("c has kept its key")
	}
	first.want(http.StatusOK, b, "POST "+join.PathRotateAdmin) // as after a lost response
	ctl.ok("get secrets --kubeconfig " + colleague)
	saved := filepath.Join(laptop.dir, "backup")
	ctl.ok("backup save --no-encryption " + saved)

	t.Log("a rotation with a server's own file; c misses it, and loses its log")
	c.kill()
	terminal{t, b}.ok("cluster rotate-admin")
	ctl.fails("get secrets --cache-dir "+t.TempDir(), "was revoked", "copy admin.kubeconfig")
	ctl.fails("doctor", "kubeconfig  revoked")
	c.spoil("raft.db", os.Remove)
	c.run(t).awaitReady()
	second := readAdmin(t, b.dir)
	second.want(http.StatusOK, c, listSecrets)

	t.Log("a restart without a quorum")
	for _, s := range []*testServer{a, b, c} {
		s.kill()
	}
	a.run(t)
	eventually(t, 20*time.Second, "a", func() error {
		_, err := second.send(a, "GET /livez", nil)
		return err
	})
	second.want(http.StatusOK, a, "GET "+wire.PathStatus)
	oldA.want(http.StatusServiceUnavailable, a, "GET "+wire.PathStatus)
	a.kill()

	t.Log("a restore brings back the credentials of the backup's time")
	n := newServer(t, "n")
	ctl.ok("backup restore " + saved + " --name n --data-dir " + n.dir)
	n.run(t).awaitReady()
	readAdmin(t, n.dir).want(http.StatusOK, n, listSecrets)
	first.want(http.StatusOK, n, listSecrets)
	oldA.want(http.StatusUnauthorized, n, listSecrets)
	second.want(http.StatusUnauthorized, n, listSecrets)

	t.Log("a server that joins later")
	late := newServer(t, "late").joinVia(t, n)
	readAdmin(t, late.dir).want(http.StatusOK, n, listSecrets)
	oldA.want(http.StatusUnauthorized, late, listSecrets)
}

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/seal"
)

func loadCA(t *testing.T, dir string) *pki.CA {
	t.Helper()
	ca, err := pki.LoadCA(filepath.Join(dir, "pki"))
	check(t, err)
	return ca
}

// signedBy returns a client with a certificate that the holder of a CA's key has made for itself. It trusts only that CA.
func signedBy(t *testing.T, ca *pki.CA, req pki.Request) adminCopy {
	t.Helper()
	key, err := pki.NewKey()
	check(t, err)
	req.Public = key.Public()
	config := &rest.Config{TLSClientConfig: rest.TLSClientConfig{CAData: ca.CertPEM()}}
	config.CertData, err = ca.Issue(req, time.Now())
	check(t, err)
	config.KeyData, err = pki.EncodeKey(key)
	check(t, err)
	return adminCopy{t, config}
}

// advanceTo moves a replacement of the CA on by single requests, as a command that is killed in that phase.
func (a adminCopy) advanceTo(s *testServer, phase join.CAPhase) {
	a.t.Helper()
	var status join.CAStatus
	eventually(a.t, time.Minute, "the phase "+string(phase), func() error {
		var req join.CARequest
		if status.Phase != phase {
			req.Leave = status.Stage
		}
		body, err := json.Marshal(req)
		check(a.t, err)
		status = join.CAStatus{}
		check(a.t, json.NewDecoder(a.want(http.StatusOK, s, "POST "+join.PathRotateCA, body...)).Decode(&status))
		if status.Phase != phase || len(status.Waiting) > 0 {
			return fmt.Errorf("%+v", status)
		}
		return nil
	})
}

const tokenSecret = `{"apiVersion":"v1","kind":"Secret","type":"kubernetes.io/service-account-token",
	"metadata":{"name":"robot","annotations":{"kubernetes.io/service-account.name":"default"}}}`

// TestRotateCA has a copy of a removed server's whole disk.
func TestRotateCA(t *testing.T) {
	a, b, c := calmServers(t)
	a.awaitVoters(3)
	ctl, laptop := withOwnKubeconfig(t, c)
	colleague, saved := filepath.Join(laptop.dir, "colleague"), filepath.Join(laptop.dir, "backup")
	manifest := filepath.Join(laptop.dir, "secret")
	check(t, os.WriteFile(manifest, []byte(tokenSecret), 0o600))
	ctl.ok("create -f " + manifest)
	ctl.ok("access grant colleague --role cluster-admin --file " + colleague)
	ctl.ok("backup save --no-encryption " + saved)
	ctl.fails("cluster rotate-ca --kubeconfig "+colleague, "nothing was changed", "no administrator certificate")
	ctl.fails("cluster rotate-ca --without nobody", "nothing was changed", "no machine nobody")
	secretOf := func(admin adminCopy) map[string][]byte {
		var secret struct{ Data map[string][]byte }
		check(t, json.NewDecoder(admin.want(http.StatusOK, a, "GET /api/v1/namespaces/default/secrets/robot")).Decode(&secret))
		return secret.Data
	}
	byToken := func(token []byte) int {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+a.address+"/api", nil)
		check(t, err)
		req.Header.Set("Authorization", "Bearer "+string(token))
		res, err := (&http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}).RoundTrip(req)
		check(t, err)
		check(t, res.Body.Close())
		return res.StatusCode
	}
	eventually(t, 20*time.Second, "the token", func() error {
		if status := byToken(secretOf(readAdmin(t, a.dir))["token"]); status != http.StatusOK {
			return fmt.Errorf("status %d", status)
		}
		return nil
	})
	oldToken := secretOf(readAdmin(t, a.dir))["token"]

	c.kill()
	ctl.ok("cluster remove c --server-only --yes")
	old, stolenAdmin := loadCA(t, c.dir), readAdmin(t, c.dir)
	var members wire.ServerList
	check(t, json.NewDecoder(stolenAdmin.want(http.StatusOK, a, "GET "+wire.PathServers)).Decode(&members))
	ownAdmin := signedBy(t, old, pki.Request{Role: pki.RoleAdmin, Name: pki.AdminUser, Generation: "any"})
	ownServer := signedBy(t, old, pki.Request{Role: pki.RoleServer, Name: members.Servers[1].ID})
	ownUser := signedBy(t, old, pki.Request{Role: pki.RoleUser, Name: "user", Groups: []string{"system:masters"}})
	watch, ended := ownAdmin.want(http.StatusOK, a, listSecrets+"?watch=true"), make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = io.Copy(io.Discard, watch) // any end will do
	}()
	joinToken, err := pki.ReadToken(join.TokenPath(c.dir, pki.RoleServer))
	check(t, err)

	t.Log("while both CAs are valid, the old signature earns nothing of the new one")
	ctl.ok("cluster rotate-admin")
	readAdmin(t, laptop.dir).advanceTo(a, join.CAIssue)
	fresh := loadCA(t, a.dir)
	if fresh.Pin() == old.Pin() || loadCA(t, b.dir).Pin() != fresh.Pin() {
		t.Fatal("the servers do not issue with one new key")
	}
	key, err := pki.NewKey()
	check(t, err)
	csr, err := pki.NewCSR(key, nil)
	check(t, err)
	request, err := json.Marshal(wire.RenewRequest{CSR: string(csr)})
	check(t, err)
	ownAdmin.want(http.StatusForbidden, a, "POST "+join.PathAdminCertificate, request...)
	var offer struct{ CAKey []byte }
	check(t, json.NewDecoder(ownServer.want(http.StatusOK, a, "GET "+wire.PathPrefix+"repair/offer")).Decode(&offer))
	download, err := io.ReadAll(ownAdmin.want(http.StatusOK, a, "GET "+backup.Path))
	check(t, err)
	midway := filepath.Join(laptop.dir, "midway")
	check(t, os.WriteFile(midway, download, 0o600))
	opened, err := backup.Open(midway, nil)
	check(t, err)
	if len(offer.CAKey) > 0 || opened.CA.Accepts(fresh.Pin()) {
		t.Error("a repair or a backup gives the new key away")
	}
	eventually(t, 30*time.Second, "the finding", func() error {
		if out, _ := sheepctl(t)(laptop, "doctor"); !strings.Contains(out, "sheepctl cluster rotate-ca") {
			return errors.New(out)
		}
		return nil
	})

	t.Log("the command continues after a restart of all servers")
	a.kill()
	b.kill()
	a.run(t)
	b.run(t).awaitReady()
	a.awaitReady()
	ctl.ok("cluster rotate-ca", "continuing", "step 4 of 4", "renewed your kubeconfig", "passphrase", "colleague: cluster-admin")
	<-ended
	for _, s := range []*testServer{a, b} {
		for _, holder := range []adminCopy{stolenAdmin, ownAdmin, ownUser} {
			holder.want(http.StatusUnauthorized, s, listSecrets)
		}
		ownServer.want(http.StatusUnauthorized, s, "GET "+wire.PathPrefix+"repair/offer")
		readAdmin(t, laptop.dir).want(http.StatusOK, s, listSecrets)
		readAdmin(t, b.dir).want(http.StatusOK, s, listSecrets)
	}
	ctl.fails("get secrets --kubeconfig " + colleague)
	ctl.fails("get secrets --cache-dir "+t.TempDir()+" --kubeconfig "+filepath.Join(c.dir, join.KubeconfigFile)+" --context a", "rotate-ca")
	eventually(t, 20*time.Second, "the token Secret", func() error {
		secret := secretOf(readAdmin(t, a.dir))
		if byToken(secret["token"]) != http.StatusOK || !bytes.Equal(secret["ca.crt"], fresh.CertPEM()) {
			return errors.New("it is not renewed")
		}
		return nil
	})
	if status := byToken(oldToken); status != http.StatusUnauthorized {
		t.Errorf("an old token gets the status %d", status)
	}
	joinToken.CAPin = fresh.Pin()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	_, _, err = (&join.Client{Servers: []string{a.address}}).Join(ctx, joinToken, wire.JoinRequest{Role: "server", Name: "c"})
	if !errors.Is(err, join.ErrRefused) || !strings.Contains(err.Error(), pki.ErrTokenUnknown.Error()) {
		t.Errorf("a join with an old token: %v", err)
	}
	var newest [2]seal.Key
	for i, s := range []*testServer{a, c} {
		ring, err := seal.OpenRing(filepath.Join(s.dir, seal.FileName), pki.WriteFile)
		check(t, err)
		newest[i], _ = ring.Keys().Newest()
	}
	if newest[0].ID == newest[1].ID {
		t.Error("the data key is the same")
	}

	t.Log("a second replacement with a new server, which loses a file of its CA")
	d := newServer(t, "d").joinVia(t, a)
	a.awaitVoters(3)
	terminal{t, d}.ok("cluster rotate-ca")
	d.kill()
	d.spoil("pki/"+pki.TrustFile, cutShort)
	d.run(t).awaitReady()
	b.kill() // it still has the token with which it has joined
	b.run(t).awaitReady()
	last := loadCA(t, a.dir)
	if !bytes.Equal(loadCA(t, d.dir).Encode(), last.Encode()) {
		t.Error("the CA is not repaired")
	}
	ownAdmin.want(http.StatusUnauthorized, d, listSecrets) // it still verifies the server

	t.Log("a backup from before restores, with the new CA if the machine has an old server's data")
	for _, s := range []*testServer{a, b, d} {
		s.kill()
	}
	n, blank := newServer(t, "n"), newServer(t, "blank")
	check(t, os.CopyFS(filepath.Join(n.dir, "set-aside", "server-1"), os.DirFS(a.dir)))
	ctl.ok("backup restore "+saved+" --name n --data-dir "+n.dir, "the replacement of the CA")
	n.run(t).awaitReady()
	readAdmin(t, d.dir).want(http.StatusOK, n, listSecrets)
	ownAdmin.want(http.StatusUnauthorized, n, listSecrets)
	n.kill()
	ctl.ok("backup restore "+midway+" --name blank --data-dir "+blank.dir, "rotate-ca")
	blank.run(t).awaitReady()
	newServer(t, "late").joinVia(t, blank)
	terminal{t, blank}.ok("get secret robot")
}

package image

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func configure(t *testing.T, s *Store, format string, args ...any) {
	s.cfg.RegistryConfig = filepath.Join(s.cfg.Dir, "registries.yaml")
	check(t, os.WriteFile(s.cfg.RegistryConfig, fmt.Appendf(nil, format, args...), 0o600))
}

func TestMirrors(t *testing.T) {
	origin, locked, mirror, s := newTestRegistry(t), newTestRegistry(t), newTestRegistry(t), newStore(t)
	mirror.push("app", imageOf(t, noise(t, 1)))
	other := origin.push("other", imageOf(t, noise(t, 2)))
	locked.reset(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) })
	const config = `mirrors: {%q: {endpoint: ["http://%s", "http://%s"], skip_fallback: %t}}`
	configure(t, s, config, origin.host, locked.host, mirror.host, true)
	_, err := s.Ensure(t.Context(), Request{Ref: origin.host + "/app", Namespace: "a", Keys: keyring(t, dockerConfig(origin.host, "alice", password))})
	check(t, err)
	wantError(t, pullAlways(t, s, other), "mirror "+locked.host+": the registry returned 401")
	if direct, mirrored := origin.reset(nil), locked.reset(nil)+mirror.reset(nil); direct != "" || strings.Contains(mirrored, "Basic") || !strings.Contains(mirrored, "?ns=127.0.0.1") {
		t.Errorf("the registry got\n%sthe mirrors got\n%s", direct, mirrored)
	}
	configure(t, s, config, origin.host, locked.host, mirror.host, false)
	check(t, pullAlways(t, s, other))
}

func TestRegistryCertificates(t *testing.T) {
	reg, s := newTestRegistry(t), newStore(t)
	reg.push("app", imageOf(t, noise(t, 1)))
	srv := httptest.NewUnstartedServer(reg.inner)
	// With TLS 1.3, the server's refusal races with the reset of the connection.
	srv.TLS, srv.Config.ErrorLog = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}, log.New(io.Discard, "", 0)
	srv.StartTLS()
	defer srv.Close()
	key, err := x509.MarshalPKCS8PrivateKey(srv.TLS.Certificates[0].PrivateKey)
	check(t, err)
	check(t, os.WriteFile(s.cfg.Dir+"/cert", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: srv.Certificate().Raw}), 0o600))
	check(t, os.WriteFile(s.cfg.Dir+"/key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600))
	host := srv.Listener.Addr().String()
	configure(t, s, `configs: {%q: {tls: {ca_file: cert}}}`, reg.host)
	wantError(t, pullAlways(t, s, host+"/app"), "tls.ca_file")
	wantError(t, pullAlways(t, s, reg.host+"/app"), "HTTPS") // no downgrade
	configure(t, s, `configs: {%q: {tls: {ca_file: cert}}}`, host)
	wantError(t, pullAlways(t, s, host+"/app"), "tls.cert_file")
	configure(t, s, `configs: {%q: {tls: {ca_file: cert, cert_file: cert, key_file: key}}}`, host)
	check(t, pullAlways(t, s, host+"/app"))
}

func TestNodeCredentials(t *testing.T) {
	requireRoot(t)
	ref, bin := privateRegistry(t), t.TempDir()
	host, _, _ := strings.Cut(ref, "/")
	t.Setenv("PATH", bin)
	for helper, script := range map[string]string{
		"good":   fmt.Sprintf(`read host; [ "$1 $host" = "get %s" ] && echo '{"Username":"alice","Secret":%q}'`, host, password),
		"empty":  "echo credentials not found in native keychain; exit 1",
		"broken": "echo " + password + "; exit 3",
	} {
		check(t, os.WriteFile(filepath.Join(bin, helperPrefix+helper), []byte("#!/bin/sh\n"+script), 0o700))
	}
	for config, want := range map[string]string{
		"\ufeff" + dockerConfig(host, "alice", password):                "",
		`{"credHelpers":{"` + host + `":"good"},"credsStore":"broken"}`: "",
		`{"auths":{"` + host + `":{}},"credsStore":"good"}`:             "",
		dockerConfig(host, "alice", "wrong"):                            "that the node",
		`{"credsStore":"empty"}`:                                        "name a Secret",
		`{"credsStore":"broken"}`:                                       "docker-credential-broken failed: exit status 3",
		`{"credsStore":"absent"}`:                                       "not found",
		password:                                                        "registry-auth-file",
	} {
		s := newStore(t)
		s.cfg.RegistryAuthFile = filepath.Join(s.cfg.Dir, "config.json")
		check(t, os.WriteFile(s.cfg.RegistryAuthFile, []byte(config), 0o600))
		if want != "" {
			wantError(t, pullAlways(t, s, ref), want)
			continue
		}
		_, err := s.Ensure(t.Context(), Request{Ref: ref, Namespace: "a", Keys: keyring(t, dockerConfig(host, "alice", "outdated"))})
		check(t, err)
		_, err = s.LookupFor("b", ref)
		check(t, err)
	}
}

func TestTokenServiceAndStorageOnOtherAddresses(t *testing.T) {
	reg := newTestRegistry(t)
	ref := reg.push("app", imageOf(t, noise(t, 1)))
	serve := func(ip string, h http.HandlerFunc) string {
		l, err := net.Listen("tcp", ip+":0")
		check(t, err)
		srv := &httptest.Server{Listener: l, Config: &http.Server{Handler: h}}
		srv.Start()
		t.Cleanup(srv.Close)
		return srv.URL
	}
	var token atomic.Int32 // each expires with its first use
	tokens := serve("127.0.0.2", func(w http.ResponseWriter, r *http.Request) {
		if _, pass, _ := r.BasicAuth(); pass+r.PostFormValue("refresh_token") != password || r.FormValue("scope") != "repository:app:pull" || r.FormValue("service") != "s" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		fmt.Fprintf(w, `{"token":"%d"}`, token.Load())
	})
	storage := serve("127.0.0.3", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("credentials followed a redirect")
		}
		reg.inner.ServeHTTP(w, r)
	})
	reg.reset(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != fmt.Sprint("Bearer ", token.Load()) {
			w.Header().Set("WWW-Authenticate", `Bearer realm="`+tokens+`",service="s"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		token.Add(1)
		http.Redirect(w, r, storage+r.URL.Path+"?signature="+password, http.StatusTemporaryRedirect)
	})
	for _, c := range []struct{ auth, allowed, want string }{
		{"username: u, password: ", "", "private address 127.0.0.2"},
		{"username: u, password: ", "'127.0.0.2:1'", "allowed_hosts"},
		{"username: u, password: ", "127.0.0.2", "private address 127.0.0.3"},
		{"username: u, password: not-", "127.0.0.2", "401"},
		{"username: u, password: ", "127.0.0.2, 127.0.0.3", ""},
		{"identity_token: ", "127.0.0.2/31", ""},
	} {
		s := newStore(t)
		configure(t, s, `configs: {%q: {auth: {%s}, allowed_hosts: [%s]}}`, reg.host, c.auth+password, c.allowed)
		if err := pullAlways(t, s, ref); c.want == "" {
			check(t, err)
		} else {
			wantError(t, err, c.want)
		}
	}
}

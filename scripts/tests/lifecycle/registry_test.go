package lifecycle

import (
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os/exec"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"k8s.io/client-go/util/cert"
)

// trust adds certificates to the machine's system roots.
func (h *host) trust(pem []byte) {
	h.t.Helper()
	h.ok(fmt.Sprintf("mkdir -p /etc/ssl/certs; echo '%s' >>/etc/ssl/certs/ca-certificates.crt", pem))
}

// startRegistry serves the image web:1 from the laptop, by HTTPS, to the user robot.
func (s *site) startRegistry(host string) (password string) {
	t := s.t
	password = rand.Text()
	images := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	s.push(images, "web:1")

	chain, key, err := cert.GenerateSelfSignedCertKey(host, nil, nil)
	must(t, err)
	pair, err := tls.X509KeyPair(chain, key)
	must(t, err)
	listener, err := s.laptop.Listen("tcp", s.laptop.IP+":443")
	must(t, err)
	guarded := func(w http.ResponseWriter, r *http.Request) {
		if user, given, _ := r.BasicAuth(); user != "robot" || given != password {
			w.Header().Set("WWW-Authenticate", `Basic realm="registry"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		images.ServeHTTP(w, r)
	}
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(guarded)}, TLS: &tls.Config{Certificates: []tls.Certificate{pair}}}
	server.StartTLS()
	t.Cleanup(server.Close)
	for _, h := range s.hosts {
		h.trust(chain)
		h.ok(fmt.Sprintf("echo %s %s >>/etc/hosts", s.laptop.IP, host))
	}
	return password
}

// push stores the image of web.tar in a registry.
func (s *site) push(images http.Handler, tag string) {
	t := s.t
	dir := t.TempDir()
	must(t, exec.Command("tar", "-xf", work+"/web.tar", "-C", dir).Run())
	index, err := layout.ImageIndexFromPath(dir)
	must(t, err)
	manifest, err := index.IndexManifest()
	must(t, err)
	image, err := index.Image(manifest.Manifests[0].Digest)
	must(t, err)
	server := httptest.NewServer(images)
	defer server.Close()
	ref, err := name.ParseReference(server.Listener.Addr().String() + "/" + tag)
	must(t, err)
	must(t, remote.Write(ref, image))
}

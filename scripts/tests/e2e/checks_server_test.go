package e2e

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"k8s.io/client-go/util/cert"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/internal/checktest"
	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// checkedServer is a cluster of one server, with a client on the same machine.
type checkedServer struct {
	*daemons.Host
	admin *clientProgram
}

// TestChecksOfOneServer proves the checks of doctor that need no other machine.
//
//gate:release outages
func TestChecksOfOneServer(t *testing.T) {
	c := loneMachine(t)
	h, err := c.addHost("s1", 2, "--mode", "server", "--name", "s1", "--bootstrap")
	noError(t, err)
	c.servers = append(c.servers, h)
	showLogsOnFailure(t, c)
	s := checkedServer{h, c.sheepctl(t)}
	s.admin.machine = h.Machine
	t.Run("inputs", s.proveInputs)
	t.Run("state", s.proveState)
	t.Run("kubeconfig", s.proveKubeconfig)
	t.Run("disk", s.proveDisk)
}

// sh runs a script in the directory that holds the data directory.
func (s checkedServer) sh(t *testing.T, script string) {
	t.Helper()
	s.admin.mustType(t, "cd "+s.Dir+"; "+script)
}

// restart runs a script while the server is stopped.
func (s checkedServer) restart(t *testing.T, script string, flags ...string) {
	t.Helper()
	noError(t, s.Daemon.Kill())
	s.sh(t, script)
	noError(t, s.Daemon.Start(flags...))
	testenv.Eventually(t, "the server", func() error {
		if out, code := s.admin.try(t, "", "get", "serviceaccount", "default"); code != 0 {
			return errors.New(out)
		}
		return nil
	})
}

// serveSigningKeys is the discovery of an OIDC provider on a machine. It returns its key, and the flags for a server.
func serveSigningKeys(t *testing.T, m *machines.Machine, down *atomic.Bool) (*rsa.PrivateKey, []string) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	noError(t, err)
	listener, err := m.Listen("tcp4", net.JoinHostPort(m.IP, "0"))
	noError(t, err)
	serve := func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		fmt.Fprintf(w, `{"issuer": %q, "jwks_uri": %[1]q, "keys": [{"kty": "RSA", "e": "AQAB", "n": %q}]}`,
			"https://"+r.Host, base64.RawURLEncoding.EncodeToString(key.N.Bytes()))
	}
	provider := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(serve)}}
	chain, tlsKey, err := cert.GenerateSelfSignedCertKey(m.IP, nil, nil)
	noError(t, err)
	pair, err := tls.X509KeyPair(chain, tlsKey)
	noError(t, err)
	provider.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	provider.StartTLS()
	t.Cleanup(provider.Close)
	ca := filepath.Join(t.TempDir(), "oidc.crt")
	noError(t, os.WriteFile(ca, chain, 0o600))
	return key, []string{"--oidc-issuer-url", provider.URL, "--oidc-client-id=a", "--oidc-ca-file", ca}
}

func (s checkedServer) proveInputs(t *testing.T) {
	var down atomic.Bool
	_, flags := serveSigningKeys(t, s.Machine, &down)
	flags = append(flags, "--audit-log", s.Dir+"/audit/log")
	s.restart(t, "mkdir audit; mount -t tmpfs -o size=1m none audit", flags...)
	checktest.Prove(t, s.admin.shell, checktest.Case{
		Check: "oidc", Subject: "server/s1", Status: "failed",
		Break:  func(*testing.T) { down.Store(true) },
		Remedy: "restore the provider",
		Fix:    func(*testing.T, checktest.Finding) { down.Store(false) },
	}, checktest.Case{
		Check: "audit-log", Subject: "server/s1", Status: "failed", Message: "no space left",
		Break: func(t *testing.T) { // the events must fill the file's last page too
			s.sh(t, "! cat /dev/zero >audit/ballast; sheepctl get secrets --ignore-not-found $(seq 30)")
		},
		Remedy: "make the file writable, which needs no restart",
		Fix:    func(t *testing.T, _ checktest.Finding) { s.sh(t, "rm audit/ballast") },
	}, checktest.Case{
		Check: "data-dir", Subject: "server/s1", Status: "failed", Quiet: true,
		Break:  func(t *testing.T) { s.sh(t, "mv data original; mkdir data; cp original/admin.kubeconfig data") },
		Remedy: "move the original back to " + s.Data(),
		Fix:    func(t *testing.T, _ checktest.Finding) { s.sh(t, "rm -r data; mv original data") },
	})
}

func (s checkedServer) proveState(t *testing.T) {
	s.restart(t, "", "--max-state-bytes=8Mi")
	s.sh(t, `mkdir target; sheepctl backup passphrase passphrase
		sheepctl backup schedule --to "$PWD/target" --passphrase-file passphrase
		sheepctl create namespace shop; sheepctl access grant dora --role edit -n shop`)
	checktest.Prove(t, s.admin.shell, checktest.Case{
		Check: "backup", Subject: "cluster", Status: "warning",
		Break:  func(t *testing.T) { s.sh(t, "sheepctl backup schedule --interval 0") },
		Remedy: "sheepctl backup schedule --interval",
	}, checktest.Case{
		Check: "access", Subject: "grant/dora", Status: "warning", Message: "allows privileged pods",
		Break:  func(t *testing.T) { s.sh(t, "sheepctl label namespace shop pod-security.kubernetes.io/enforce-") },
		Remedy: "sheepctl label",
		Fix:    func(t *testing.T, f checktest.Finding) { s.sh(t, f.Remedy) },
	}, checktest.Case{
		Check: "repair", Subject: "server/s1", Status: "warning", Message: "data.keys", Quiet: true,
		Break:  func(t *testing.T) { s.sh(t, "echo damage >$(find data -name data.keys)") },
		Remedy: "remove repairs.json from its data directory",
		Fix:    func(t *testing.T, _ checktest.Finding) { s.sh(t, "rm data/repairs.json") },
	})
	checktest.Prove(t, s.admin.shell, checktest.Case{
		Check: "storage-quota", Status: "failed", Message: "writes that do not fit are rejected",
		Break: func(t *testing.T) {
			s.sh(t, `for size in 900000 100000; do
				head -c $size /dev/zero | tr '\0' x >ballast
				for i in $(seq 12); do sheepctl create configmap -n shop b-$size-$i --from-file ballast || break; done
			done`)
		},
		Remedy: "delete unneeded objects",
		Fix:    func(t *testing.T, _ checktest.Finding) { s.sh(t, "sheepctl delete configmaps -n shop --all") },
	})
}

func (s checkedServer) proveKubeconfig(t *testing.T) {
	s.restart(t, "")
	const fetch = "cp data/admin.kubeconfig laptop"
	s.sh(t, fetch)
	laptop := *s.admin
	laptop.kubeconfig = s.Dir + "/laptop"
	checktest.Prove(t, laptop.shell, checktest.Case{
		Check: "certificate", Subject: "kubeconfig", Status: "failed", Message: "revoked",
		Break:  func(t *testing.T) { s.sh(t, "sheepctl cluster rotate-admin") },
		Remedy: "copy admin.kubeconfig from a server again",
		Fix:    func(t *testing.T, _ checktest.Finding) { s.sh(t, fetch) },
	})
}

func (s checkedServer) proveDisk(t *testing.T) {
	s.restart(t, "")
	checktest.Prove(t, s.admin.shell, checktest.Case{
		Check: "lost-writes", Subject: "server/s1", Status: "failed", Message: "an older copy", Quiet: true,
		Break: func(t *testing.T) {
			s.restart(t, "cp -a data stale")
			s.sh(t, "sheepctl create configmap newer")
			noError(t, s.Daemon.Signal(os.Interrupt)) // a stop records how far the log has come
			<-s.Daemon.Done()
			s.restart(t, "mount --bind stale data")
		},
		Remedy: "To accept the loss, remove " + s.Data() + "/repairs.json",
		Fix:    func(t *testing.T, _ checktest.Finding) { s.sh(t, "rm data/repairs.json") },
	})

	// A disk in memory passes however busy the machine's own is.
	s.restart(t, "cp -a data copy; mount -t tmpfs -o size=128m none data; cp -a copy/. data")
	checktest.Prove(t, s.admin.shell, checktest.Case{
		Check: "fsync", Subject: "server/s1", Status: "failed", Message: "no space left",
		Break:  func(t *testing.T) { s.sh(t, "! cat /dev/zero >data/ballast") },
		Remedy: "is writable and not full",
		Fix:    func(t *testing.T, _ checktest.Finding) { s.sh(t, "rm data/ballast") },
	})
}

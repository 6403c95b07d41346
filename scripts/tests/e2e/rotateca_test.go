package e2e

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"
	certutil "k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/shepherd-project/shepherd/api/wire/acmeaccount"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestClientsAcrossANewCA has the libraries of four languages, outside and on a node, and a Go program in a pod.
// The replacement ends all credentials in files, so the libraries get the old CA file with the new credentials.
//
//gate:release operations
func TestClientsAcrossANewCA(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "curl")
	testenv.Program(t, "wget")
	informers(t, "", "") // skips before any server starts
	t.Run("a CA of v0.10.0", func(t *testing.T) {
		r := beginRotation(t, true)
		out := r.rotate([]string{"--now"}, "access grant colleague.", "until these have restarted: default/client")
		before, _, _ := strings.Cut(out, "step 1 of 4")
		_, saveCA, found := strings.Cut(before, "this saves the new CA: ")
		if !found {
			t.Fatalf("the old CA files are not listed first:\n%s", out)
		}
		for _, args := range [][]string{{"get", "configmaps"}, {"cluster", "status"}} {
			if out, code := r.outside.try(t, "", args...); code == 0 || !strings.Contains(out, "this kubeconfig lacks the new one") {
				t.Errorf("sheepctl %s with the old CA file: %s", args, out)
			}
		}
		r.checkClients()
		if log := r.podLog(); strings.Contains(log, "x509") {
			t.Errorf("the pod has printed\n%s", log)
		}

		saveCA, _, _ = strings.Cut(saveCA, "\n")
		r.shell(r.c.desk, saveCA)
		r.outside.run(t, "get", "configmaps", "--certificate-authority", filepath.Join(r.admin.home, "ca.crt"))
		r.admin.run(t, "delete", "pod", "client", "--grace-period=1")
		r.c.await(t, 3*time.Minute, "the end of the bridge", func(context.Context) error {
			if out := r.admin.run(t, "get", "configmap", "kube-root-ca.crt", "-o", "jsonpath={.data}"); strings.Count(out, "BEGIN") != 1 {
				return errors.New(out)
			}
			return nil
		})
		r.wantNewHandshakes("after-the-bridge")
	})
	t.Run("a new CA", func(t *testing.T) {
		r := beginRotation(t, false)
		r.registerAtPebble()
		away := r.addWorkerThatIsOff()
		r.rotate([]string{"--without", away.Name}, "pods need about six minutes", "--now", "replaced the key of the ACME account")
		r.outside.run(t, "get", "configmaps")
		if log := r.podLog(); strings.Contains(log, "x509") || strings.Contains(log, "401 Unauthorized") || !strings.Contains(log, "200 OK") {
			t.Errorf("the pod, which reads its token every 5 minutes, has printed\n%s", log)
		}
		r.checkClients()

		r.awaitFinding("has left it out", "returns by itself")
		noError(t, os.Remove(filepath.Join(away.Data(), "agent", "agent.crt")))
		noError(t, away.Daemon.Start())
		r.admin.run(t, "wait", "node/"+away.Name, "--for=condition=Ready", "--timeout=2m")
		r.c.await(t, time.Minute, "the node's confirmation", func(context.Context) error {
			if log := away.Daemon.Tail(200); !strings.Contains(log, "follows the cluster's CA") {
				return errors.New(log)
			}
			return nil
		})
		noError(t, away.Daemon.Kill())
		r.awaitFinding("node/"+away.Name, "has left it out")
	})
}

type rotation struct {
	t *testing.T
	c *testCluster
	// outside has the old CA file, and the present credentials.
	admin, outside *clientProgram
	running        *followed
}

func beginRotation(t *testing.T, isOld bool) *rotation {
	c := ownCluster(t, 0)
	if isOld {
		c.limitPathLength(t)
	}
	noError(t, c.addWorker(1))
	program := filepath.Join(binDir, "apiclient")
	build := exec.Command("go", "build", "-o", program, "../lifecycle/testdata/apiclient")
	build.Env, build.Stderr = append(os.Environ(), "CGO_ENABLED=0"), t.Output()
	noError(t, build.Run())
	c.importProgram(t, program, "e2e/apiclient:1")

	r := &rotation{t: t, c: c, admin: c.sheepctl(t), outside: c.sheepctl(t)}
	r.admin.kubeconfig, r.outside.kubeconfig = filepath.Join(r.admin.home, "config"), filepath.Join(r.outside.home, "config")
	config, err := clientcmd.LoadFromFile(c.kubeconfig())
	noError(t, err)
	noError(t, clientcmd.WriteToFile(*config, r.admin.kubeconfig))
	noError(t, clientcmd.WriteToFile(*config, r.outside.kubeconfig))
	noError(t, os.WriteFile(filepath.Join(r.admin.home, "old.crt"), config.Clusters["s1"].CertificateAuthorityData, 0o600))
	for _, args := range []string{
		"access grant colleague --role view --file " + filepath.Join(r.admin.home, "colleague"),
		"create configmap a --from-literal=v=before",
		"label configmap a followed=",
		"run client --image e2e/apiclient:1",
	} {
		r.admin.run(t, strings.Fields(args)...)
	}
	c.await(t, time.Minute, "the pod's first request", func(context.Context) error {
		if log := r.podLog(); !strings.Contains(log, "200 OK") {
			return errors.New(log)
		}
		return nil
	})
	return r
}

// limitPathLength gives the servers the CA certificate that v0.10.0 would have made for their key.
func (c *testCluster) limitPathLength(t *testing.T) {
	ca, err := pki.LoadCA(filepath.Join(c.servers[0].Data(), "pki"))
	noError(t, err)
	key, err := keyutil.ParsePrivateKeyPEM(ca.KeyPEM())
	noError(t, err)
	root := *ca.Certificate()
	root.MaxPathLen, root.MaxPathLenZero = 0, true
	der, err := x509.CreateCertificate(rand.Reader, &root, &root, root.PublicKey, key)
	noError(t, err)
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	for _, s := range c.servers {
		noError(t, s.Daemon.Kill())
		noError(t, os.WriteFile(filepath.Join(s.Data(), "pki", "ca.crt"), text, 0o600))
	}
	for _, s := range c.servers {
		noError(t, s.Daemon.Start())
	}
	noError(t, c.serversHealthy())
}

// registerAtPebble returns when the cluster has an ACME account.
func (r *rotation) registerAtPebble() {
	t, address := r.t, net.JoinHostPort(r.c.desk.IP, "14000")
	chain, key, err := certutil.GenerateSelfSignedCertKey(r.c.desk.IP, nil, nil)
	noError(t, err)
	for name, text := range map[string]string{
		"pebble.crt": string(chain), "pebble.key": string(key),
		"pebble.json": `{"pebble": {"listenAddress": "` + address + `", "certificate": "pebble.crt", "privateKey": "pebble.key"}}`,
	} {
		noError(t, os.WriteFile(filepath.Join(r.admin.home, name), []byte(text), 0o600))
	}
	cmd := exec.Command(testenv.Fetched(t, "pebble"), "-config", "pebble.json")
	cmd.Dir = r.admin.home
	r.admin.background(t, cmd, "pebble").await(t, "ACME directory available")
	r.shell(r.c.desk, fmt.Sprintf(`sheepctl create configmap acme -n kube-system --from-literal=directory=%s --from-literal=accepted-terms-of=%[1]s --from-file=ca.crt=pebble.crt
		sheepctl create ingress shop --class=shepherd '--rule=shop.example.com/*=web:80,tls=shop' --annotation=shepherd.io/issuer=acme`, "https://"+address+"/dir"))
	r.c.await(t, time.Minute, "the ACME account", func(context.Context) error {
		if out := r.admin.run(t, "get", "secrets", "-A"); !strings.Contains(out, acmeaccount.Prefix) {
			return errors.New(out)
		}
		return nil
	})
}

func (r *rotation) addWorkerThatIsOff() *daemons.Host {
	noError(r.t, r.c.addWorker(2))
	r.c.await(r.t, time.Minute, "the second node", func(ctx context.Context) error { return r.c.nodesReady(ctx, 2) })
	noError(r.t, r.c.workers[1].Daemon.Kill())
	return r.c.workers[1]
}

func (r *rotation) awaitFinding(want, not string) {
	r.c.await(r.t, 2*time.Minute, "doctor's finding", func(context.Context) error {
		if out, _ := r.admin.try(r.t, "", "doctor"); !strings.Contains(out, want) || strings.Contains(out, not) {
			return errors.New(out)
		}
		return nil
	})
}

func (r *rotation) podLog() string {
	out, _ := r.admin.try(r.t, "", "logs", "client")
	return out
}

func (r *rotation) places() map[string]*machines.Machine {
	return map[string]*machines.Machine{"outside": r.c.desk, "on a node": r.c.workers[0].Machine}
}

// startInformers returns when all have seen the value of the ConfigMap.
func (r *rotation) startInformers(kubeconfig, value string) *followed {
	f := &followed{t: r.t, c: r.c, clients: map[string]*background{}, changes: []string{"set a " + value}}
	for place, machine := range r.places() {
		for name, cmd := range informers(r.t, kubeconfig, r.admin.home) {
			f.clients[name+" "+place] = (&clientProgram{machine: machine}).background(r.t, cmd, name)
		}
		f.wantState()
	}
	return f
}

func (r *rotation) rotate(flags []string, want ...string) string {
	out := r.admin.run(r.t, append([]string{"cluster", "rotate-ca"}, flags...)...)
	r.t.Log(out)
	renewed, errRenewed := clientcmd.LoadFromFile(r.admin.kubeconfig)
	old, errOld := clientcmd.LoadFromFile(r.outside.kubeconfig)
	noError(r.t, errors.Join(errRenewed, errOld))
	old.AuthInfos = renewed.AuthInfos
	noError(r.t, clientcmd.WriteToFile(*old, r.outside.kubeconfig))
	for _, text := range want {
		if !strings.Contains(out, text) {
			r.t.Errorf("the output lacks %q", text)
		}
	}
	return out
}

// wantNewHandshakes restarts the server of the running informers.
func (r *rotation) wantNewHandshakes(value string) {
	noError(r.t, r.c.servers[0].Daemon.Kill())
	noError(r.t, r.c.servers[0].Daemon.Start())
	r.c.await(r.t, time.Minute, "a change of the ConfigMap", func(context.Context) error {
		if out, code := r.admin.try(r.t, "", "patch", "configmap", "a", "--server=https://"+r.c.servers[0].IP+":"+port,
			"-p", `{"data":{"v":"`+value+`"}}`); code != 0 {
			return errors.New(out)
		}
		return nil
	})
	r.running.changes = []string{"set a " + value}
	r.running.wantState()
}

// checkClients covers the old CA file and the renewed kubeconfig. curl stands for OpenSSL, and wget for GnuTLS.
func (r *rotation) checkClients() {
	r.running = r.startInformers(r.outside.kubeconfig, "before")
	r.wantNewHandshakes("after")
	for _, client := range r.startInformers(r.admin.kubeconfig, "after").clients {
		client.stop()
	}
	config, err := clientcmd.LoadFromFile(r.admin.kubeconfig)
	noError(r.t, err)
	cluster := config.Clusters["s1"]
	noError(r.t, os.WriteFile(filepath.Join(r.admin.home, "new.crt"), cluster.CertificateAuthorityData, 0o600))
	for _, machine := range r.places() {
		for _, file := range []string{"old.crt", "new.crt"} {
			r.shell(machine, "curl -fsS --cacert "+file+" "+cluster.Server+"/version")
		}
	}
	r.shell(r.c.workers[0].Machine, "wget -O- --ca-certificate old.crt "+cluster.Server+"/version")
	r.shell(r.c.desk, "wget -O- --ca-certificate new.crt "+cluster.Server+"/version")
}

func (r *rotation) shell(machine *machines.Machine, script string) {
	r.t.Helper()
	var out strings.Builder
	cmd := exec.Command("sh", "-ec", `cd "$HOME"; `+script)
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.Env = []string{"HOME=" + r.admin.home, "KUBECONFIG=" + r.admin.kubeconfig, "PATH=" + binDir + ":" + os.Getenv("PATH")}
	if err := machine.Run(cmd); err != nil {
		r.t.Errorf("%s: %v\n%s", script, err, &out)
	}
}

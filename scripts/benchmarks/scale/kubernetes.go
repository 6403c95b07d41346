package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"k8s.io/client-go/util/keyutil"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// kube is Kubernetes: three etcd members, and one API server, controller manager and scheduler
// without client rate limits.
type kube struct {
	bin   string
	nodes int // how many get credentials

	dir, address, secret string
	all                  []*daemons.Daemon
	client               kubernetes.Interface
}

func (k *kube) String() string               { return "Kubernetes" }
func (k *kube) admin() kubernetes.Interface  { return k.client }
func (k *kube) Processes() []*daemons.Daemon { return k.all }
func (k *kube) file(name string) string      { return filepath.Join(k.dir, name) }

func (k *kube) spawn(program string, args ...string) error {
	d := &daemons.Daemon{Path: filepath.Join(k.bin, program), Args: args, Log: k.file(fmt.Sprint(program, len(k.all), ".log"))}
	k.all = append(k.all, d)
	return d.Start()
}

func (k *kube) start(ctx context.Context, dir string) (err error) {
	k.dir, k.secret = dir, rand.Text()
	if k.address, err = daemons.FreeAddress(); err != nil {
		return err
	}
	var etcd []string
	k.all, etcd, err = harness.StartEtcd(filepath.Join(k.bin, "etcd"), dir, "http")
	if err := errors.Join(err, k.writeCredentials()); err != nil {
		return err
	}
	host, port, _ := strings.Cut(k.address, ":")
	if err := k.spawn("kube-apiserver", "--etcd-servers", strings.Join(etcd, ","), "--cert-dir", dir, "--bind-address", host, "--advertise-address", host,
		"--secure-port", port, "--endpoint-reconciler-type=none", "--token-auth-file", k.file("tokens"), "--authorization-mode=Node,RBAC",
		"--service-cluster-ip-range=10.43.0.0/16", "--service-account-issuer=https://kubernetes.default.svc",
		"--service-account-key-file", k.file("key"), "--service-account-signing-key-file", k.file("key")); err != nil {
		return err
	}
	if err := daemons.Poll(ctx, func() (err error) {
		if k.client, err = k.as("admin"); err != nil {
			return err
		}
		return harness.Ready(ctx, k.client)
	}); err != nil {
		return err
	}
	args := []string{"--kubeconfig", k.file("kubeconfig"), "--secure-port=0", "--leader-elect=false", "--kube-api-qps=5000", "--kube-api-burst=5000"}
	return errors.Join(k.spawn("kube-scheduler", args...), k.spawn("kube-controller-manager", append(args,
		"--allocate-node-cidrs", "--cluster-cidr", podCIDR, "--root-ca-file", k.file("apiserver.crt"), "--flex-volume-plugin-dir", k.file("plugins"))...))
}

func (k *kube) writeCredentials() error {
	key, err := keyutil.MakeEllipticPrivateKeyPEM() // RSA would make its tokens cost more than Shepherd's
	if err != nil {
		return err
	}
	tokens := fmt.Appendf(nil, "%sadmin,admin,admin,system:masters\n", k.secret)
	for i := range k.nodes {
		tokens = fmt.Appendf(tokens, "%s%s,system:node:%[2]s,%[2]s,system:nodes\n", k.secret, nodeName(i))
	}
	return errors.Join(os.WriteFile(k.file("key"), key, 0o600), os.WriteFile(k.file("tokens"), tokens, 0o600), clientcmd.WriteToFile(clientcmdapi.Config{
		CurrentContext: "bench",
		Contexts:       map[string]*clientcmdapi.Context{"bench": {Cluster: "bench", AuthInfo: "admin"}},
		Clusters:       map[string]*clientcmdapi.Cluster{"bench": {Server: "https://" + k.address, CertificateAuthority: k.file("apiserver.crt")}},
		AuthInfos:      map[string]*clientcmdapi.AuthInfo{"admin": {Token: k.secret + "admin"}},
	}, k.file("kubeconfig")))
}

// as is a client with a connection of its own.
func (k *kube) as(user string) (kubernetes.Interface, error) {
	return newClient(&rest.Config{Host: "https://" + k.address, BearerToken: k.secret + user, Dial: new(net.Dialer).DialContext,
		TLSClientConfig: rest.TLSClientConfig{CAFile: k.file("apiserver.crt")}})
}

// connect gives the node a kubelet's identity, and a Lease as its heartbeat.
func (k *kube) connect(n *node) (err error) {
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: n.name},
		Spec: coordinationv1.LeaseSpec{HolderIdentity: &n.name, LeaseDurationSeconds: new(int32(40))}}
	n.heartbeat = func(ctx context.Context) error {
		lease.Spec.RenewTime = new(metav1.NowMicro())
		renewed, err := n.client.CoordinationV1().Leases(corev1.NamespaceNodeLease).Update(ctx, lease, metav1.UpdateOptions{}) // creates it, too
		if err == nil {
			lease = renewed
		}
		return err
	}
	n.client, err = k.as(n.name)
	return err
}

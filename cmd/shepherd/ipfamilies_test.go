package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestCIDRSettings(t *testing.T) {
	for args, want := range map[string]string{
		"--advertise 192.0.2.1":   "10.42.0.0/16 10.43.0.0/16",
		"--advertise 2001:db8::1": "fd00:10:42::/48 fd00:10:43::/112",
		"--advertise 192.0.2.1 --cluster-cidr 10.42.0.0/16,FD00:1::/56":                           "10.42.0.0/16,fd00:1::/56 10.43.0.0/16,fd00:10:43::/112",
		"--advertise 2001:db8::1 --service-cidr fd00:2::/108,10.9.0.0/16":                         "fd00:10:42::/48,10.42.0.0/16 fd00:2::/108,10.9.0.0/16",
		"--advertise 192.0.2.1 --cluster-cidr 10.1.0.0/16,10.2.0.0/16":                            "at most one value for each IP family",
		"--advertise 192.0.2.1 --cluster-cidr 10.1.0.0/16,fd00:1::/56 --service-cidr 10.2.0.0/16": "same IP families in the same order",
		"--advertise 192.0.2.1 --cluster-cidr 10.1.0.0/16,fd00:1::/64":                            "enough for only one node",
		"--advertise 192.0.2.1 --cluster-cidr 10.1.0.0/16,fd00:1::/96":                            "--node-mask-ipv6 must be between 96 and 124",
		"--advertise 192.0.2.1 --cluster-cidr 10.1.0.0/16,fe80::/56":                              "unique local or global",
		"--advertise 192.0.2.1 --cluster-cidr 10.1.0.0/16,fd00::1/56":                             "the network is fd00::/56",
		"--advertise 192.0.2.1 --service-cidr 10.1.0.0/16,fd00:10:42::/112":                       "overlap",
		"--advertise 192.0.2.1 --service-cidr 10.1.0.0/16,fd01::/32":                              "between /48 and /124",
		"--advertise 192.0.2.1 --cluster-cidr fd00:1::/56":                                        "of different IP families",
		"--advertise 2001:db8::1 --load-balancer-range fd00:10:43::/120":                          "must be in the local network",
		"--advertise 2001:db8::1 --load-balancer-range 192.0.2.1-2001:db8::9":                     "of one IP family",
	} {
		s := newSettings()
		got := ""
		if err := s.load(append(strings.Fields(args), "--mode", "server", "--name", "a", "--data-dir", t.TempDir()), nil); err != nil {
			got = "error: " + err.Error()
		} else {
			got = s.flags.Lookup("cluster-cidr").Value.String() + " " + s.flags.Lookup("service-cidr").Value.String()
		}
		if got != want && !(strings.HasPrefix(got, "error: ") && strings.Contains(got, want)) {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}

// TestIPv6OnlyHosts gives no machine an IPv4 address, and no server an address or a CIDR to use.
func TestIPv6OnlyHosts(t *testing.T) {
	testenv.Root(t)
	lab, err := machines.NewWith(machines.IPv6Only)
	check(t, err)
	t.Cleanup(func() { check(t, lab.Close()) })
	l := &testLab{Lab: lab, t: t}
	l.desk = l.machine("desk")
	server := func(name string) *testServer {
		s := l.server(name)
		s.address, s.extra = net.JoinHostPort(s.machine.IP, "9876"), append(s.extra, "--addr", ":9876")
		return s
	}
	a, b := server("a"), server("b")
	a.run(t, "--bootstrap").awaitReady()
	b.run(t, "--join", a.machine.IP, "--token-file", a.token(pki.RoleServer)).awaitReady()
	w := l.agent("w")
	w.run(t, "--mode", "agent", "--join", b.address, "--token-file", a.token(pki.RoleAgent))

	client, ctx := b.clientset(t), t.Context()
	want := func(what, want string, read func() (string, error)) {
		t.Helper()
		eventually(t, 3*time.Minute, what, func() error {
			got, err := read()
			if err == nil && got != want {
				err = errors.New(got)
			}
			return err
		})
	}
	want("the servers as endpoints", fmt.Sprintf("IPv6 [%s] [%s]", a.machine.IP, b.machine.IP), func() (string, error) {
		slice, err := client.DiscoveryV1().EndpointSlices("default").Get(ctx, "kubernetes", metav1.GetOptions{})
		got := string(slice.AddressType)
		for _, e := range slice.Endpoints {
			got += fmt.Sprint(" ", e.Addresses)
		}
		return got, err
	})
	want("the DNS address", "[fd00:10:43::a] [IPv6]", func() (string, error) {
		s, err := client.CoreV1().Services("kube-system").Get(ctx, "kube-dns", metav1.GetOptions{})
		return fmt.Sprint(s.Spec.ClusterIPs, s.Spec.IPFamilies), err
	})
	want("a Ready node", fmt.Sprintf("[%s] [fd00:10:42::/64] True", w.machine.IP), func() (string, error) {
		node, err := client.CoreV1().Nodes().Get(ctx, "w", metav1.GetOptions{})
		got := fmt.Sprint(wire.NodeIPs(node), node.Spec.PodCIDRs)
		for _, c := range node.Status.Conditions {
			if c.Type == corev1.NodeReady {
				if got += " " + string(c.Status); c.Status != corev1.ConditionTrue {
					got += " " + c.Message
				}
			}
		}
		return got, err
	})
	source, err := pki.OpenSource(filepath.Join(b.dir, "pki"), "admin")
	check(t, err)
	ca, err := pki.LoadCA(filepath.Join(b.dir, "pki"))
	check(t, err)
	raw, err := l.desk.Dial(ctx, "tcp", b.address)
	check(t, err)
	conn := tls.Client(raw, pki.NewVerifier(ca, time.Now).ClientConfig(source))
	defer conn.Close()
	check(t, conn.HandshakeContext(ctx))
	check(t, conn.ConnectionState().PeerCertificates[0].VerifyHostname("fd00:10:43::1")) // where pods reach it
}

package lifecycle

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	clusterVIP = "10.99.0.50"
	atVIP      = "https://" + clusterVIP + ":9876"
	// currentServer prints where the current context leads.
	currentServer = "config view --minify -o jsonpath={.clusters[0].cluster.server}"
)

// TestAddVIP gives a running cluster a VIP, and uses the API there while the owner's server fails.
//
//gate:release operations
func TestAddVIP(t *testing.T) {
	s := newSite(t, "a", "b", "c", "d")
	need(t, "kubectl")
	laptop, a := s.laptop, s.hosts["a"]
	const up = "sheepctl cluster up a,b,c "
	laptop.fails(up+"--vip shop.example.com", "not a unicast IP")
	laptop.ok("ln -s /builds/kubectl /usr/bin/; " + up + "--set api-address=10.99.0.60")
	laptop.ok("kubectl get nodes; kubectl "+currentServer, "Ready", "https://10.99.0.60:9876")
	laptop.ok("kubectl config use-context $(kubectl config get-contexts -o name | grep -- '-a$')")
	laptop.runPod("web", a)
	laptop.ok("sheepctl expose pod web --port=80 --target-port=8080; echo " + a.IP + " web.internal >>/etc/hosts")
	laptop.ok("sheepctl publish web web.internal", "warning: web.internal leads only to the machine a", "--vip")

	running := a.unchanged(daemons + "; cat /etc/shepherd/server.yaml")
	laptop.fails(up+"--vip "+s.hosts["d"].IP, "is in use", "Nothing was installed or changed")
	laptop.fails("sheepctl cluster up a --vip "+clusterVIP, "is not listed", "Nothing was installed or changed")
	running()

	s.follow("how-to/add-a-vip.md")
	running = a.unchanged(daemons)
	laptop.ok(up+"--vip "+clusterVIP, "the API responds at the VIP")
	laptop.fails(up+"--vip 10.99.0.51", "the sites move from "+clusterVIP, "--yes")
	laptop.ok("sheepctl cluster up a,b,c,d", "agent d is ready", "the API responds at the VIP")
	running()
	laptop.fails("{ sheepctl doctor; sheepctl publish web web.internal; } 2>&1 | grep 'leads only'")
	laptop.ok("sheepctl access grant colleague; kubectl --kubeconfig colleague.kubeconfig get pods; kubectl --kubeconfig colleague.kubeconfig "+currentServer, "web", atVIP)
	laptop.ok("sheepctl cluster rotate-admin; kubectl get pods; kubectl "+currentServer, "web", atVIP)
	a.ok("sheepctl get pods; sheepctl "+currentServer, "web", atVIP)
	a.fails("sheepctl cluster join-command | grep -F " + clusterVIP)

	s.useVIPThroughFaults()
}

// useVIPThroughFaults needs the servers a, b and c, the worker d, and the site web.internal.
func (s *site) useVIPThroughFaults() {
	laptop := s.laptop
	s.loseServers(s.hosts[laptop.ok("sheepctl get service shepherd-ingress -n kube-system -o jsonpath='"+ownerPath+"'")])
	laptop.ok("sheepctl label node d node-role.kubernetes.io/ingress=")
	laptop.await("sheepctl get service shepherd-ingress -n kube-system -o jsonpath='" + ownerPath + "' | grep -x d")
	laptop.await("kubectl get nodes && curl -ksSf https://web.internal")
	laptop.ok("curl -ks "+atVIP+"/api/v1/nodes/d", `"code": 401`) // the owner lends no identity
	s.loseServers(s.hosts["a"])

	for _, name := range []string{"a", "b", "c"} {
		s.hosts[name].ok("systemctl stop shepherd-server")
	}
	laptop.ok("for i in $(seq 10); do curl -ksSf --max-time 10 https://web.internal; sleep 1; done", "web")
}

var ownerPath = "{.metadata.annotations." + strings.ReplaceAll(wire.AnnotationVIPOwner, ".", `\.`) + "}"

// loseServers makes a host's server the leader, and then kills, freezes and partitions it. Each time, a
// client that keeps its connection to the VIP must get responses again while the fault lasts.
func (s *site) loseServers(h *host) {
	t := s.t
	file := func(name string) []byte { return []byte(s.hosts["a"].ok("cat /var/lib/shepherd/pki/" + name)) }
	admin, err := tls.X509KeyPair(file("admin.crt"), file("admin.key"))
	must(t, err)
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{admin}}
	config.RootCAs.AppendCertsFromPEM(file("ca.crt"))
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: config, DialContext: s.laptop.Dial, ForceAttemptHTTP2: true}, Timeout: 20 * time.Second}
	defer client.CloseIdleConnections()
	read := func() error {
		_, _, err := get(client, atVIP+"/api/v1/namespaces/default")
		return err
	}
	signal := func(name string) func() {
		return func() { h.ok(fmt.Sprintf("kill -%s $(systemctl show --value -p MainPID shepherd-server)", name)) }
	}
	partition := func(drop bool) func() {
		return func() {
			for _, name := range []string{"a", "b", "c"} {
				if name != h.Name {
					must(t, h.Drop(s.hosts[name].IP, drop))
				}
			}
		}
	}
	for _, fault := range []struct {
		name       string
		begin, end func()
	}{
		{"killed", func() { h.ok("systemctl mask --runtime shepherd-server"); signal("KILL")() },
			func() { h.ok("systemctl unmask --runtime shepherd-server; systemctl restart shepherd-server") }},
		{"frozen", signal("STOP"), signal("CONT")},
		{"partitioned", partition(true), partition(false)},
	} {
		s.laptop.await("test $(sheepctl cluster status | grep -c ' true ') = 3 && sheepctl cluster transfer " + h.Name)
		await(t, read)
		fault.begin()
		began := time.Now()
		await(t, read)
		t.Logf("leader %s is %s: the API responds at the VIP after %v", h.Name, fault.name, time.Since(began).Round(time.Millisecond))
		s.laptop.await("kubectl create configmap written --dry-run=server")
		fault.end()
	}
}

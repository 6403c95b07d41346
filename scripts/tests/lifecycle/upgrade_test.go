package lifecycle

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestUpgrade starts with the last release, which was installed by hand.
//
//gate:release operations
func TestUpgrade(t *testing.T) {
	testenv.History(t, lastRelease)
	s := newSite(t, "a", "b", "c", "d", "e")
	need(t, "previous")
	laptop, a, b, c, d := s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["c"], s.hosts["d"]
	s.installByHand()
	pods := []func(){laptop.runPod("one", b), laptop.runPod("two", d)}
	c.ok("echo '# edited' >>/etc/systemd/system/shepherd-server.service")
	checkWrites := s.write()

	const upgrade = "sheepctl cluster upgrade --passphrase-file pass --servers a,b,c --workers b,admin@d "
	laptop.ok("echo 'a long enough passphrase' >pass")
	worker := d.unchanged(daemons + "; shepherd version")
	laptop.fails("sheepctl cluster up --servers a --workers e", "cluster upgrade` first")
	laptop.fails("sheepctl cluster upgrade --servers a,b --dry-run", "server c", "is not listed")
	laptop.ok("sheepctl cluster upgrade --dry-run", "upgrade follower", "upgrade follower", "upgrade leader", "upgrade agent b", "upgrade agent d", "nothing was changed")

	// A server that does not come back stops the upgrade.
	const dropIn = "/etc/systemd/system/shepherd-server.service.d"
	c.ok("mkdir " + dropIn + `; printf '[Service]\nEnvironment=SHEPHERD_LOG_LEVEL=loud\n' >` + dropIn + "/typo.conf")
	laptop.fails(upgrade+"--backup first.backup", "saved revision", "upgrading follower", "was edited", "server c is not healthy", "loud", "The upgrade stopped")
	laptop.fails(upgrade+"--timeout 1s", "No machine was changed")
	worker()
	c.ok("rm -r " + dropIn + "; systemctl daemon-reload; systemctl restart shepherd-server")
	laptop.await("sheepctl get --raw /readyz --context c")
	pods = append(pods, laptop.runPod("three", b)) // an old agent beside new programs

	laptop.ok(upgrade, "upgrading agent b", "upgrading agent d", "upgraded to v9.0.0")
	checkWrites()
	for _, check := range pods {
		check()
	}
	laptop.ok("sheepctl cluster status; sheepctl get nodes", "v9.0.0", "v9.0.0", "v9.0.0", "shepherd.9.0.0", "shepherd.9.0.0")
	laptop.ok("sheepctl backup inspect first.backup --passphrase-file pass", "pods")
	d.ok("sed s,@PREFIX@,/usr/local, /builds/new/cmd/systemd/shepherd-agent.service | cmp - /etc/systemd/system/shepherd-agent.service")
	server := a.unchanged(daemons)
	laptop.ok(upgrade, "nothing to upgrade")
	server()
}

// installByHand sets up the last release: servers a, b and c, agents b and d.
func (s *site) installByHand() {
	a := s.hosts["a"]
	a.ok("/builds/previous/scripts/install; echo 'bootstrap: true' >/etc/shepherd/server.yaml; systemctl enable --now shepherd-server")
	a.await("cd /var/lib/shepherd; ls token/server token/agent admin.kubeconfig")
	for _, service := range []string{"b server", "c server", "b agent", "d agent"} {
		name, role, _ := strings.Cut(service, " ")
		s.hosts[name].ok(fmt.Sprintf(`test -e /etc/shepherd || /builds/previous/scripts/install; cd /etc/shepherd; echo %s >%s.token
			printf 'join: [%s:9876]\ntoken-file: /etc/shepherd/%[2]s.token\n' >%[2]s.yaml; systemctl enable --now shepherd-%[2]s`,
			a.ok("cat /var/lib/shepherd/token/"+role), role, a.IP))
	}
	a.await("test $(grep -c server: /var/lib/shepherd/admin.kubeconfig) = 3; sheepctl wait node/b node/d --for=condition=Ready")
	s.laptop.ok("mkdir .kube; ssh a cat /var/lib/shepherd/admin.kubeconfig >.kube/config")
}

// write creates objects through every server. The returned function stops that, and expects
// every acknowledged object on every server.
func (s *site) write() func() {
	t := s.t
	config, err := clientcmd.RESTConfigFromKubeConfig([]byte(s.laptop.ok("cat .kube/config")))
	must(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	var acknowledged sync.Map // name -> UID
	var clients []coreclient.ConfigMapInterface
	for _, name := range []string{"a", "b", "c"} {
		config.Host, config.Dial, config.QPS, config.Burst, config.Timeout = "https://"+s.hosts[name].IP+":9876", s.laptop.Dial, 10, 1, time.Minute
		client := coreclient.NewForConfigOrDie(config).ConfigMaps("default")
		clients = append(clients, client)
		writers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				// It fails while this server restarts.
				if made, err := client.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint(name, i)}}, metav1.CreateOptions{}); err == nil {
					acknowledged.Store(made.Name, made.UID)
				}
			}
		})
	}
	return func() {
		stop()
		writers.Wait()
		for _, client := range clients {
			list, err := client.List(t.Context(), metav1.ListOptions{})
			must(t, err)
			stored, count := map[any]any{}, 0
			for _, item := range list.Items {
				stored[item.Name] = item.UID
			}
			for name, uid := range acknowledged.Range {
				if count++; stored[name] != uid {
					t.Errorf("the acknowledged write %s is lost", name)
				}
			}
			t.Logf("%d acknowledged writes", count)
			if count < 30 {
				t.Error("too few writes to show anything")
			}
		}
	}
}

package proxysync

import (
	"context"
	"crypto/rand"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

type testNetwork struct {
	ports    atomic.Int32
	hostPort atomic.Uint32
}

func (n *testNetwork) SetProxyPorts(ports []netip.AddrPort) { n.ports.Store(int32(len(ports))) }
func (n *testNetwork) IsHostPort(port uint16) bool          { return n.hostPort.Load() == uint32(port) }

// node runs real proxies: the test binary under the proxy's name.
type node struct {
	t       testing.TB
	cfg     Config
	network testNetwork
	// address is on a loopback IP of its own, so nobody else takes the port while it is closed.
	address netip.AddrPort
}

func newNode(t testing.TB) *node {
	testenv.Root(t)
	ip := [4]byte{127, 33}
	rand.Read(ip[2:])
	n := &node{t: t, address: netip.AddrPortFrom(netip.AddrFrom4(ip), 18033)}
	n.cfg = Config{Dir: filepath.Join(t.TempDir(), "proxy"), LogDir: filepath.Join(t.TempDir(), "log"), Cgroup: "shepherd-test-" + strings.ToLower(rand.Text()[:8]),
		PortWait: time.Millisecond, Network: &n.network, Problems: problem.NewSet(), Logger: hclog.New(&hclog.LoggerOptions{Output: t.Output(), Level: hclog.Warn})}
	t.Cleanup(func() {
		if output, _ := os.ReadFile(filepath.Join(n.cfg.Dir, "crash.log")); len(output) > 0 {
			t.Errorf("the proxy wrote: %s", output)
		}
		if err := Stop(context.Background(), n.cfg); err != nil {
			t.Error(err)
		}
	})
	return n
}

func (n *node) table(rule routetable.Rule) *routetable.Table {
	rule.Route = "Ingress/default/web"
	return &routetable.Table{Version: routetable.Version, Listeners: []routetable.Listener{{
		Address: n.address.Addr(), Port: n.address.Port(), Hosts: []*routetable.Host{{Rules: []routetable.Rule{rule}}},
	}}}
}

func says(body string) routetable.Rule {
	return routetable.Rule{Response: &routetable.Response{Status: 200, Body: body}}
}

package drill

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/cluster/simnet"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

type handler = func(context.Context, *wire.Request) *wire.Response

// simulation is whole servers on a simulated network. s1 leads at first.
type simulation struct {
	*testing.T
	net     *simnet.Net
	servers map[string]*server.Server
	cfg     Config
	api     corev1client.CoreV1Interface // of the last server
	// bug, if set, handles the next write of the drill at the leader.
	bug atomic.Pointer[func(context.Context, *wire.Request, handler) *wire.Response]

	machines   sync.Map    // a wire.FaultMachine by server; the default has its name as ID
	stuckCable atomic.Bool // an unplug has no effect
}

func simulate(t *testing.T, size int, test func(*simulation)) {
	testenv.Long(t)
	// yamux keeps timers in a sync.Pool, and no bubble may use those of another. Two collections empty the pool.
	runtime.GC()
	runtime.GC()
	synctest.Test(t, func(t *testing.T) {
		s := &simulation{T: t, net: simnet.New(1), servers: map[string]*server.Server{}}
		defer func() {
			s.net.Heal()
			for name := range s.servers {
				s.kill(name)
			}
			time.Sleep(2 * time.Minute) // idle connections end
		}()
		dir := t.TempDir()
		for i := range size {
			s.start(dir, fmt.Sprint("s", i+1))
			time.Sleep(2 * time.Second)
		}
		config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(dir, "s1", "admin.kubeconfig"))
		s.must(err)
		config.Dial, config.Proxy = s.dialer("client:1"), func(*http.Request) (*url.URL, error) { return nil, nil }
		s.cfg = Config{Cluster: survey.Cluster{Config: config, URLs: []string{config.Host}}, Namespace: "default", Fault: Transfer(),
			Before: 200 * time.Millisecond, After: time.Second, Interval: 100 * time.Millisecond, Progress: io.Discard}
		s.api, err = corev1client.NewForConfig(s.cfg.Cluster.ConfigFor(fmt.Sprintf("https://s%d:1", size)))
		s.must(err)
		test(s)
	})
}

func (s *simulation) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *simulation) dialer(from string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, _, to string) (net.Conn, error) { return s.net.Dial(ctx, "tcp", from, to) }
}

func (s *simulation) start(dir, name string) {
	cfg := server.DefaultConfig()
	cfg.DataDir, cfg.Name, cfg.Advertise, cfg.Dial = filepath.Join(dir, name), name, name+":1", s.dialer(name+":1")
	if cfg.Bootstrap = name == "s1"; !cfg.Bootstrap {
		cfg.Join, cfg.TokenFile = []string{"s1:1"}, join.TokenPath(filepath.Join(dir, "s1"), pki.RoleServer)
	}
	cfg.Listen = func(context.Context) (net.Listener, error) { return s.net.Listen("tcp", cfg.Advertise), nil }
	cfg.Process = machine{s: s, name: name}
	cfg.Exit = func(reason error) { s.Errorf("%s exits: %v", name, reason) }
	cfg.Handle = func(ctx context.Context, req *wire.Request, next handler) *wire.Response {
		if req.Path == "/api/v1/namespaces/default/configmaps" {
			if bug := s.bug.Swap(nil); bug != nil {
				return (*bug)(ctx, req, next)
			}
		}
		return next(ctx, req)
	}
	started, err := server.Start(s.Context(), cfg)
	s.must(err)
	s.servers[name] = started
}

func (s *simulation) kill(name string) {
	s.net.Crash(name + ":1")
	if err := s.servers[name].Stop(); err != nil {
		s.Error(err)
	}
	delete(s.servers, name)
}

// fault makes the function the drill's kill command.
func (s *simulation) fault(inject func(leader string)) {
	s.cfg.Fault = Fault{Fatal: true, Inject: func(_ context.Context, _ rest.Interface, leader wire.Member) error {
		inject(leader.Name)
		return nil
	}}
}

func (s *simulation) wantClean() {
	s.Helper()
	left, err := s.api.ConfigMaps("").List(s.Context(), metav1.ListOptions{LabelSelector: runLabel})
	s.must(err)
	if len(left.Items) > 0 {
		s.Errorf("%d ConfigMaps are left", len(left.Items))
	}
}

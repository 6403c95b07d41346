package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/apiserver/audit"
	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/cluster/server/internal/fault"
	"github.com/shepherd-project/shepherd/controllers"
	"github.com/shepherd-project/shepherd/fsm"
)

// Config is what a server needs. DataDir, Name, Advertise, Listen and Exit have no
// default.
type Config struct {
	// DataDir holds everything that outlives the server.
	DataDir string
	// Name is what people call the server. If the data directory has a server of
	// another name, that is an error; with AnyName, the server keeps the directory's
	// name.
	Name    string
	AnyName bool
	// Advertise is the HOST:PORT at which others reach the server.
	Advertise string
	// Hosts are further names and addresses for its certificate.
	Hosts []string

	// APIAddress is a HOST:PORT for clients, which one of the servers that answer has.
	// Holder puts it on this machine. Empty and nil: there is none.
	APIAddress string
	Holder     AddressHolder

	// An empty data directory needs one of two things. Bootstrap begins a new cluster.
	// Join lists HOST:PORT of servers of an existing cluster, which also want the token
	// in TokenFile. A directory that has a server already needs neither.
	Bootstrap bool
	Join      []string
	TokenFile string

	// Listen opens the port. It is called a second time if the cluster went on without
	// this server, which then starts anew.
	Listen func(context.Context) (net.Listener, error)
	// Dial opens connections to other servers; nil means net.Dialer's.
	Dial join.Dial
	// Wall reads this machine's wall clock, which may be wrong; nil means time.Now.
	// Waiting uses package time.
	Wall func() time.Time
	// Exit must end the process at once, without waiting for anything. It is called if
	// this server's disk hangs, or if a controller does not stop.
	Exit func(reason error)
	// MakeSpace is that of backup.Disk. It may be nil.
	MakeSpace func(ctx context.Context, bytes int64) error
	// Process lets drills kill and freeze the server. Nil: they can only transfer leadership.
	Process fault.Process
	// NoFaults refuses all faults of drills.
	NoFaults bool
	// DefaultBackups gives a cluster that this server bootstraps the default backup schedule.
	DefaultBackups bool
	// DefaultStorageQuota replaces the storage quotas in API and Controllers by one that follows the
	// smallest API.MemoryLimit among the voters.
	DefaultStorageQuota bool

	CertificateTTL time.Duration // life of certificates; they are renewed at half of it
	TokenTTL       time.Duration // of join tokens; their files are renewed at half of it
	StopTimeout    time.Duration // bound of a graceful stop

	// The settings of the parts. The server itself fills in what a part needs from the
	// others.
	Port        port.Config
	Store       fsm.Config
	Cluster     consensus.Config
	Backups     backup.Schedule
	API         apiserver.Config
	Controllers controllers.Config
	Audit       audit.Config

	// Settings are reported in the diagnosis, so that servers can be compared. They configure nothing.
	Settings map[string]string
	// IsGiven reports whether one of them is more than a default. Nil means that all are.
	IsGiven func(setting string) bool

	// Handle and Propose are for simulations, which watch and delay requests and
	// commands. If set, Handle is called for each request that the leader handles, and
	// Propose for each command of the API and the controllers. Each must call next.
	Handle  func(ctx context.Context, req *wire.Request, next func(context.Context, *wire.Request) *wire.Response) *wire.Response
	Propose func(ctx context.Context, cmd fsm.Command, next func(context.Context, fsm.Command) (fsm.Result, error)) (fsm.Result, error)

	Logger hclog.Logger // nil: silent

	// Set by holdDataDir.
	dir *datadir.Dir
}

// DefaultConfig returns a Config with all defaults. The fields without one must still
// be set.
func DefaultConfig() Config {
	return Config{
		CertificateTTL: pki.DefaultTTL, TokenTTL: join.DefaultTokenTTL, StopTimeout: 15 * time.Second,
		Port: port.DefaultConfig(), Store: fsm.DefaultConfig(), Cluster: consensus.DefaultConfig(), Backups: backup.DefaultSchedule(),
		API: apiserver.DefaultConfig(), Controllers: controllers.DefaultConfig(), Audit: audit.DefaultConfig(),
	}
}

// Validate names every field that is missing or cannot work. Settings of a single part
// are checked when that part starts.
func (c *Config) Validate() error {
	var errs []error
	need := func(ok bool, what string) {
		if !ok {
			errs = append(errs, errors.New(what))
		}
	}
	need(c.DataDir != "", "data directory is missing")
	need(c.Name != "", "name is missing")
	if _, _, err := net.SplitHostPort(c.Advertise); err != nil {
		errs = append(errs, fmt.Errorf("advertised address: %w", err))
	}
	need((c.APIAddress == "") == (c.Holder == nil), "an API address needs a VIP manager")
	need(!c.DefaultStorageQuota || c.API.MemoryLimit != nil, "the default storage quota needs a memory limit")
	need(c.Listen != nil, "listener is missing")
	need(c.Exit != nil, "exit function is missing")
	need(c.CertificateTTL > 0 && c.TokenTTL > 0 && c.StopTimeout > 0, "certificateTTL, tokenTTL and stopTimeout must be positive")
	need(!c.Bootstrap || len(c.Join) == 0, "bootstrap and join are mutually exclusive")
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("server configuration: %w", err)
	}
	return nil
}

// hosts are the names and addresses that the server's certificate must have. One of
// them is the first address of the service range: there, pods reach any server as
// Service default/kubernetes.
func (c *Config) hosts() []string {
	const name = "kubernetes"
	hosts := []string{name, name + ".default", name + ".default.svc", name + ".default.svc.cluster.local", c.Controllers.ServiceCIDR.Addr().Next().String()}
	if second := c.Controllers.SecondaryServiceCIDR; second.IsValid() { // the cluster keeps its order if the setting has another
		hosts = append(hosts, second.Addr().Next().String())
	}
	for _, address := range []string{c.Advertise, c.APIAddress, c.sharedAddress()} {
		if host, _, err := net.SplitHostPort(address); err == nil && !slices.Contains(hosts, host) { // Validate has checked the first one
			hosts = append(hosts, host)
		}
	}
	return append(hosts, c.Hosts...)
}

// sharedAddress is the HOST:PORT for kubeconfigs that outlives any one server, or "".
func (c *Config) sharedAddress() string {
	if vip := c.Controllers.VIP; vip.IsValid() {
		return vip.String()
	}
	return c.APIAddress
}

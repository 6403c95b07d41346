package harness

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const statusTimeout = 30 * time.Second

// Cluster is a cluster of real servers. The zero value is empty. Stop it after a failed start too.
type Cluster struct {
	// ChangeCommand, if set, changes a server's command before each start.
	ChangeCommand func(*exec.Cmd)
	// ChangeClient, if set, changes the configuration of each Server.Client.
	ChangeClient func(*rest.Config)

	// Servers are in the order in which they joined.
	Servers []*Server
}

// Server is a member of a Cluster.
type Server struct {
	*daemons.Server
	// Client has the administrator's credentials, and talks only to this server.
	Client kubernetes.Interface
}

// Start adds size servers on loopback, named a, b, c and so on, with their data and logs in dir.
func (c *Cluster) Start(ctx context.Context, program, dir string, size int, args ...string) error {
	at := NewSite(dir, size)
	at.Change = c.ChangeCommand
	return c.StartAt(ctx, at, program, args...)
}

// StartAt is Start with a server at each place of a site. The site's Change replaces ChangeCommand.
func (c *Cluster) StartAt(ctx context.Context, at *Site, program string, args ...string) error {
	c.ChangeCommand = at.Change
	for i, place := range at.Places {
		address, err := place.Address("9876")
		if err != nil {
			return err
		}
		s := daemons.NewServer(program, place.Dir, memberName(i), address, args...)
		s.Machine = place.Machine
		s.Log = at.log(s.Name)
		if err := c.Add(ctx, &Server{Server: s}); err != nil {
			return err
		}
	}
	return nil
}

// Add starts a server, sets its Client, and waits until it is a ready voter. The first one bootstraps the cluster.
func (c *Cluster) Add(ctx context.Context, s *Server) error {
	var first *daemons.Server
	if len(c.Servers) > 0 {
		first = c.Servers[0].Server
	}
	s.Change = c.ChangeCommand
	c.Servers = append(c.Servers, s)
	err := s.Join(ctx, first)
	if err == nil {
		err = daemons.Poll(ctx, func() error { return c.connect(s) })
	}
	if err == nil {
		_, _, err = c.AwaitHealthy(ctx)
	}
	if err != nil {
		return fmt.Errorf("server %s does not come up: %w\n%s", s.Name, err, s.Tail(20))
	}
	return nil
}

// connect fails until the server has written its kubeconfig.
func (c *Cluster) connect(s *Server) error {
	config, err := s.Config()
	if err != nil {
		return err
	}
	if c.ChangeClient != nil {
		c.ChangeClient(config)
	}
	s.Client, err = kubernetes.NewForConfig(config)
	return err
}

// AwaitHealthy waits until every server is ready and sees all as healthy voters. It returns the leader's
// index in Servers, and the Raft term.
func (c *Cluster) AwaitHealthy(ctx context.Context) (leader int, term uint64, err error) {
	err = daemons.Poll(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		for _, s := range c.Servers {
			status, err := s.Status(ctx)
			if err == nil {
				err = errors.Join(daemons.Whole(status, len(c.Servers)), Ready(ctx, s.Client))
			}
			if err != nil {
				return fmt.Errorf("server %s: %w", s.Name, err)
			}
			leader, term = c.Index(status.Leader), status.Term
			if leader < 0 {
				return fmt.Errorf("server %s names the unknown leader %q", s.Name, status.Leader)
			}
		}
		return nil
	})
	return leader, term, err
}

// Index returns the index of the named server, or -1.
func (c *Cluster) Index(name string) int {
	return slices.IndexFunc(c.Servers, func(s *Server) bool { return s.Name == name })
}

// AdminTLS returns the administrator's credentials, for a benchmark with its own HTTP client.
func (c *Cluster) AdminTLS() (*tls.Config, error) {
	config, err := c.Servers[0].Config()
	if err != nil {
		return nil, err
	}
	return rest.TLSConfigFor(config)
}

// Processes returns the servers' processes.
func (c *Cluster) Processes() (all []*daemons.Daemon) {
	for _, s := range c.Servers {
		all = append(all, &s.Daemon)
	}
	return all
}

// Stop kills the servers.
func (c *Cluster) Stop() error { return daemons.KillAll(c.Processes()) }

// Status returns the cluster's status as this server sees it.
func (s *Server) Status(ctx context.Context) (*wire.ClusterStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return daemons.Status(ctx, s.Client)
}

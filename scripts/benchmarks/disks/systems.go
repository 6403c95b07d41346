package main

import (
	"context"
	"fmt"
	"net/http"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// members is the size of every cluster.
const members = 3

// system is a cluster under test. A member is given by its index. Only write is safe for concurrent use.
type system interface {
	fmt.Stringer
	// start may leave processes running after an error.
	start(context.Context, *harness.Site) error
	processes() []*daemons.Daemon
	// awaitLeader waits until all members are healthy, and returns the leader with its Raft term.
	awaitLeader(context.Context) (member int, term uint64, err error)
	// write stores a new, small object.
	write(ctx context.Context, member int, name string) error
}

// systems returns clusters that are not started yet.
func (o options) systems() []system {
	all := []system{&shepherd{program: o.bin}}
	if o.etcd == "" {
		return all
	}
	return append(all,
		&etcd{name: "etcd, tuned", program: o.etcd, args: []string{"--heartbeat-interval", "10", "--election-timeout", "50"}},
		&etcd{name: "etcd, as shipped", program: o.etcd})
}

type shepherd struct {
	program string
	cluster harness.Cluster
}

func (s *shepherd) String() string               { return "Shepherd" }
func (s *shepherd) processes() []*daemons.Daemon { return s.cluster.Processes() }

func (s *shepherd) start(ctx context.Context, at *harness.Site) error {
	s.cluster.ChangeClient = at.DialFromDesk
	return s.cluster.StartAt(ctx, at, s.program)
}

func (s *shepherd) awaitLeader(ctx context.Context) (int, uint64, error) {
	return s.cluster.AwaitHealthy(ctx)
}

func (s *shepherd) write(ctx context.Context, member int, name string) error {
	object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}
	_, err := s.cluster.Servers[member].Client.CoreV1().ConfigMaps(metav1.NamespaceDefault).Create(ctx, object, metav1.CreateOptions{})
	return err
}

// renew updates a Lease as a leader election does, and returns the stored one. It creates a new one too.
func (s *shepherd) renew(ctx context.Context, lease *coordinationv1.Lease) (*coordinationv1.Lease, error) {
	leases := s.cluster.Servers[0].Client.CoordinationV1().Leases(metav1.NamespaceDefault)
	lease.Spec.RenewTime = new(metav1.NowMicro())
	if lease.ResourceVersion == "" {
		return leases.Create(ctx, lease, metav1.CreateOptions{})
	}
	return leases.Update(ctx, lease, metav1.UpdateOptions{})
}

// etcd speaks plain HTTP, so it does not pay for TLS as Shepherd does.
type etcd struct {
	name, program string
	args          []string
	all           []*daemons.Daemon
	client        harness.EtcdClient
}

func (e *etcd) String() string               { return e.name }
func (e *etcd) processes() []*daemons.Daemon { return e.all }

func (e *etcd) start(ctx context.Context, at *harness.Site) (err error) {
	e.client.HTTP = &http.Client{Transport: &http.Transport{DialContext: at.Desk.Dial}}
	e.all, e.client.URLs, err = harness.StartEtcdAt(at, e.program, "http", e.args...)
	if err == nil {
		_, _, err = e.awaitLeader(ctx)
	}
	return err
}

func (e *etcd) awaitLeader(ctx context.Context) (int, uint64, error) {
	return e.client.AwaitLeader(ctx)
}

func (e *etcd) write(ctx context.Context, member int, name string) error {
	return e.client.Put(ctx, member, name, []byte(name))
}

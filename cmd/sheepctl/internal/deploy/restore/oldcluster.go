package restore

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/kubeconfig"
)

// oldCluster is what remains of the backup's cluster. It must not run beside the restored one.
type oldCluster struct {
	*session.Connection
	*content
	kubeconfig string // the user's file, which may have further addresses

	listed    []*machine.Service // the servers whose data is set aside
	epoch     uint64             // their restore epoch; 0 if none of them responds
	endpoints []string           // of all old servers
}

// toTest ends each refusal to restore beside the original.
const toTest = "To test the backup beside that cluster, give --rehearse"

// checkUnlisted refuses to create a second cluster beside old servers that still run. It also notes their restore epoch.
func (o *oldCluster) checkUnlisted(ctx context.Context) error {
	servers := slices.Clone(o.backup.Servers)
	for _, s := range o.Services(session.Serves) {
		var status wire.ClusterStatus
		if s.Get(ctx, wire.PathStatus, &status) == nil { // a broken server knows no more than the backup
			for _, m := range status.Members {
				servers = append(servers, wire.Server{Name: m.Name, Address: m.Address})
				o.epoch = max(o.epoch, m.Epoch)
			}
			break
		}
	}
	asked := map[string]bool{}
	for _, s := range o.listed {
		asked[s.Joined.Address] = true
		asked[net.JoinHostPort(s.Host.Address, "9876")] = true
	}
	for _, s := range servers {
		if o.endpoints = append(o.endpoints, s.Address); asked[s.Address] {
			continue
		}
		asked[s.Address] = true
		switch runs, err := o.responds(ctx, s.Address); {
		case err != nil:
			return err
		case runs:
			return fmt.Errorf("the old server %s at %s still runs, and is not listed. It would form a second cluster: "+
				"list it, or stop it with `systemctl disable --now shepherd-server`. %s", s.Name, s.Address, toTest)
		}
		o.Cost("the old server %s at %s is not listed and does not respond. "+
			"Make sure that it is off and stays off, or there will be two clusters", s.Name, s.Address)
	}
	return session.Steps(ctx, o.checkSharedAddresses, o.checkKubeconfig)
}

// checkSharedAddresses finds an original whose servers are out of reach, but not its api-address or
// VIP. The restored cluster's kubeconfigs would lead there, and the original would accept them.
func (o *oldCluster) checkSharedAddresses(ctx context.Context) error {
	if len(o.Services(session.Serves)) > 0 || len(o.backup.Servers) == 0 {
		return nil
	}
	first := o.First()
	settings := machine.Merged(first.Kept, first.Host.Wanted[layout.Server])
	for _, key := range []string{apiAddressKey, machine.VIPKey} {
		ip, err := netip.ParseAddr(settings.Get(key))
		if err != nil { // the machine's check explains a bad one
			continue
		}
		address := withPortOf(ip, o.backup.Servers[0].Address)
		runs, err := o.responds(ctx, address)
		if err != nil {
			return err
		}
		if runs {
			return fmt.Errorf("the old cluster still responds at its %s %s: stop its servers. %s", key, address, toTest)
		}
	}
	return nil
}

// checkKubeconfig finds an original at an address that the backup does not have, such as a public one. If a listed
// server runs, any address may lead to that.
func (o *oldCluster) checkKubeconfig(ctx context.Context) error {
	addresses, err := kubeconfig.Addresses(o.kubeconfig, o.backup.Header.ClusterID)
	if err != nil || len(o.Services(session.Serves)) > 0 {
		return err
	}
	return machine.Each(addresses, func(address string) error {
		if !slices.Contains(o.endpoints, address) && access.RespondsHere(ctx, o.Connection, address, o.backup.CA) {
			return fmt.Errorf("the old cluster still responds at %s, which %s has: list its servers, or stop them. %s",
				address, o.kubeconfig, toTest)
		}
		return ctx.Err()
	})
}

// responds asks from this machine and from the first server's, and counts only servers of the backup's cluster.
func (o *oldCluster) responds(ctx context.Context, address string) (bool, error) {
	fromHere := make(chan bool, 1)
	go func() { fromHere <- access.RespondsHere(ctx, o.Connection, address, o.backup.CA) }()
	conn, err := o.First().Host.DialTLS(ctx, address, o.backup.CA.RecognizingConfig())
	if err == nil {
		_ = conn.Close() // the handshake was the question
	}
	if <-fromHere || err == nil {
		return true, nil
	}
	if errors.Is(err, machine.ErrNoServer) {
		return false, ctx.Err()
	}
	return false, err
}

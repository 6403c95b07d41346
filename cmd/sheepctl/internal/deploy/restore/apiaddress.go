package restore

import (
	"context"
	"net"
	"net/netip"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
)

// apiAddressKey is the setting for a VIP that a server owns.
const apiAddressKey = "api-address"

func withPortOf(ip netip.Addr, server string) string {
	_, port, _ := net.SplitHostPort(server) // members have valid addresses
	return net.JoinHostPort(ip.String(), port)
}

// planAPIAddress drops an inherited api-address that is in use, or outside the new servers' subnet.
func (t *restore) planAPIAddress(ctx context.Context) error {
	first := t.First()
	ip, err := netip.ParseAddr(first.Kept.Get(apiAddressKey))
	if err != nil || first.Existed() || first.Host.Wanted[layout.Server][apiAddressKey] != nil {
		return nil
	}
	report, err := access.ProbeVIP(ctx, first.Host, ip)
	if err != nil {
		t.Say("warning: the %s %s is not checked: %v", apiAddressKey, ip, err)
		return ctx.Err()
	}
	if !report.Subnet(ip).IsValid() || report.Has(ip) || report.Neighbour != "" {
		delete(first.Kept, apiAddressKey)
		t.Cost("the servers do not get the %s %s, which is in use or outside the subnet of %s. Kubeconfigs that name it will not work; give another with --set", apiAddressKey, ip, first.Host.Label)
	}
	return nil
}

// checkAPIAddress asks from this machine, unless that is outside the cluster's network.
func (t *restore) checkAPIAddress(ctx context.Context) ([]transfer.Result, error) {
	first := t.First()
	ip, err := netip.ParseAddr(first.Settings.Get(apiAddressKey))
	if err != nil { // it has none
		return nil, nil
	}
	address := withPortOf(ip, first.Joined.Address)
	ca, err := first.Host.ClusterCA(ctx)
	if err != nil {
		return nil, err
	}
	err = access.AskReady(ctx, address, ca)
	if err != nil && t.x.IsOutside(ctx) {
		err = first.Get(ctx, address+"/readyz", nil)
	}
	if err != nil {
		return []transfer.Result{transfer.NewResult("the API", transfer.VerdictAwaited, "does not respond at its %s %s: %v", apiAddressKey, ip, err)}, nil
	}
	return []transfer.Result{transfer.NewResult("the API", transfer.VerdictProved, "responds at its %s %s", apiAddressKey, ip)}, nil
}

package deploy

import (
	"context"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// planVIP checks the VIP of the restored servers. Unless the user names one, it is that of the backup,
// if it can be used here. If the original cluster still responds there, no kubeconfig of the copy may lead to it.
func (t *restore) planVIP(ctx context.Context) error {
	first := t.First()
	services := t.saved.Services
	saved := wire.ClusterVIP(IngressService(services)).Addr()
	given := first.Host.Wanted[layout.Server]
	ip := VIPOf(Merged(first.Settings, first.Kept, given))
	carried := !ip.IsValid() && given[VIPKey] == nil && !first.HasData()
	if carried {
		ip = saved
	}
	if !ip.IsValid() || ip == VIPOf(first.Settings) {
		return nil
	}
	if _, err := SitesVIP(ip, services); err != nil {
		return err
	}
	switch err := CheckAddress(ctx, t.Session, ip, ip == saved); {
	case err != nil && given[VIPKey] == nil && ctx.Err() == nil:
		delete(first.Kept, VIPKey)
		t.Say("warning: the servers get no VIP: %v. Add one later with `sheepctl cluster up --vip`", err)
	case err != nil:
		return err
	case carried:
		first.Kept[VIPKey] = []string{ip.String()}
	}
	return nil
}

package deploy

import (
	"context"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// planVIP checks the VIP of the restored servers. Unless the user names one, it is that of the backup,
// if it can be used here. If the original cluster still responds there, no kubeconfig of the copy may lead to it.
func (t *restore) planVIP(ctx context.Context) error {
	first := t.first()
	services := t.saved.Services
	saved := wire.ClusterVIP(ingressService(services)).Addr()
	given := first.host.wanted[layout.Server]
	ip := vipOf(merged(first.settings, first.kept, given))
	carried := !ip.IsValid() && given[vipKey] == nil && !first.hasData()
	if carried {
		ip = saved
	}
	if !ip.IsValid() || ip == vipOf(first.settings) {
		return nil
	}
	if _, err := sitesVIP(ip, services); err != nil {
		return err
	}
	switch err := checkAddress(ctx, t.run, ip, ip == saved); {
	case err != nil && given[vipKey] == nil && ctx.Err() == nil:
		delete(first.kept, vipKey)
		t.say("warning: the servers get no VIP: %v. Add one later with `sheepctl cluster up --vip`", err)
	case err != nil:
		return err
	case carried:
		first.kept[vipKey] = []string{ip.String()}
	}
	return nil
}

package server

import (
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers"
)

// certifiedHosts is Config.hosts with the addresses that the Service default/kubernetes really has. A server
// may have joined without the cluster's CIDRs.
func (srv *instance) certifiedHosts() ([]string, error) {
	hosts := srv.cfg.hosts()
	cidrs, err := resource.PublishedCIDRs(srv.store.View())
	if err != nil {
		return hosts, err
	}
	for _, cidr := range cidrs.Services {
		if ip := cidr.Addr().Next().String(); !slices.Contains(hosts, ip) {
			hosts = append(hosts, ip)
		}
	}
	return hosts, nil
}

// settingsInEffect is Config.Settings with the cluster's record in place of the defaults.
func (srv *instance) settingsInEffect() map[string]string {
	recorded, err := controllers.RecordedSettings(srv.store.View())
	if err != nil {
		srv.logger.Warn("cannot read the cluster's CIDRs", "error", err)
	}
	settings := maps.Clone(srv.cfg.Settings)
	for name, value := range recorded {
		if _, reported := settings[name]; reported && srv.cfg.IsGiven != nil && !srv.cfg.IsGiven(name) {
			settings[name] = value
		}
	}
	return settings
}

package agent

import (
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/internal/proxysync"
)

// proxy returns where the ingress proxy is, which is enough to stop it.
func (c *Config) proxy() proxysync.Config {
	pc := proxysync.Config{Dir: filepath.Join(c.RunDir, "proxy"), LogDir: filepath.Join(c.DataDir, "ingress"),
		Cgroup: strings.Trim(c.CgroupRoot, "/") + "-proxy", Logger: hclog.NewNullLogger()}
	if c.Logger != nil {
		pc.Logger = c.Logger.Named("proxy")
	}
	return pc
}

// newProxySync must be called before the network's first sync. onChange may be nil.
func (a *Agent) newProxySync(onChange func()) *proxysync.Syncer {
	pc := a.cfg.proxy()
	pc.Scope, pc.Network, pc.Problems, pc.OnChange = a.scope, a.network, a.problems, onChange
	return proxysync.New(pc)
}

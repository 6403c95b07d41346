package network

import (
	"errors"
	"io/fs"
)

// evictionSysctls exist from Linux 5.16. A 0 for "all" counts for every interface.
var evictionSysctls = []string{"/proc/sys/net/ipv4/conf/all/arp_evict_nocarrier", conf6 + "all/ndisc_evict_nocarrier"}

// keepNeighbours keeps the kernel from forgetting the neighbours' MAC addresses when a link loses its carrier. It would
// ask for them while the link is still down, and again only a second later. So the shortest blip would silence the node
// for long enough to get a verdict. An entry that has become wrong still expires as usual.
func (k *kernelTuning) keepNeighbours() {
	err := k.inNode(func() (err error) {
		for _, path := range evictionSysctls {
			if failed := writeSysctl(path, "0"); !errors.Is(failed, fs.ErrNotExist) {
				err = errors.Join(err, failed)
			}
		}
		return err
	})
	if err != nil {
		k.evictionWarning.Do(func() {
			k.logger.Warn("a brief loss of a link can cause a failover: set the sysctls net.ipv4.conf.all.arp_evict_nocarrier "+
				"and net.ipv6.conf.all.ndisc_evict_nocarrier to 0", "error", err)
		})
	}
}

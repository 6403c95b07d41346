package backup

import (
	"time"

	"github.com/hashicorp/go-hclog"
)

// LatestScheduled returns when the newest intact backup of this cluster in dir was made, or
// the zero time. It verifies the file's checksum.
func (s *Source) LatestScheduled(dir string) (time.Time, error) {
	k := &Keeper{cfg: KeeperConfig{Schedule: Schedule{Dir: dir}, Source: s, Logger: hclog.NewNullLogger()}}
	finished, _, err := k.list()
	for _, b := range latestFirst(s.Cluster.Now(), finished) {
		if k.isWhole(b) {
			return b.made, nil
		}
	}
	return time.Time{}, err
}

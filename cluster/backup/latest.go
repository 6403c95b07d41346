package backup

import (
	"context"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

// LatestScheduled returns when the newest intact backup of this cluster in dir was made, or
// the zero time. It verifies the file's checksum.
func (s *Source) LatestScheduled(dir string) (time.Time, error) {
	k := newKeeper(KeeperConfig{Source: s, Logger: hclog.NewNullLogger()}, KindFlags, dirTarget{Dir: vault.Dir{Path: dir}}, metrics{})
	finished, _, err := k.list(context.Background())
	newest, _ := k.newestWhole(context.Background(), finished)
	return newest.made, err
}

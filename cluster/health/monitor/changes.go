package monitor

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/fsm"
)

// PathUsers is where a server asks the leader who has made the changes after the revision in the parameter "after".
const PathUsers = wire.PathPrefix + "change-users"

// usersPeriod is about what the loss of the leader costs of the changes' users.
const usersPeriod = time.Second

// FollowChanges runs on every server, until ctx ends.
func (m *Monitor) FollowChanges(ctx context.Context) {
	var copying sync.WaitGroup
	defer copying.Wait()
	copying.Go(func() { m.copyUsers(ctx) })
	m.journal.Follow(ctx)
}

// NoteUser tells the leader who has made a command that has changed these objects.
func (m *Monitor) NoteUser(user string, objects []*fsm.Object) { m.journal.NoteUser(user, objects) }

// copyUsers asks twice for each change, because this server may have applied it before the leader has noted its user.
// A cluster without changes sends nothing.
func (m *Monitor) copyUsers(ctx context.Context) {
	var askedTwice, askedOnce uint64
	for backoff.Sleep(ctx, usersPeriod) {
		lacks, position := m.journal.LacksUsers(askedTwice)
		if id, address := m.cfg.Cluster.Leader(); lacks && id != "" && id != m.cfg.Cluster.ID() {
			var users map[uint64]string
			err := m.askLeader(ctx, askTimeout, address, fmt.Sprint(PathUsers, "?after=", askedTwice), &users)
			if err != nil && !errors.Is(err, findings.ErrOlder) {
				m.cfg.Logger.Trace("the users of the latest changes are not copied", "error", err)
				continue
			}
			m.journal.AddUsers(users)
		}
		askedTwice, askedOnce = askedOnce, position
	}
}

// ServeUsers serves PathUsers to the other servers.
func (m *Monitor) ServeUsers(w http.ResponseWriter, r *http.Request) error {
	after, err := strconv.ParseUint(r.FormValue("after"), 10, 64)
	if err != nil {
		return rpc.Errorf(http.StatusBadRequest, "%w", err)
	}
	return rpc.Respond(w, http.StatusOK, m.journal.Users(after))
}

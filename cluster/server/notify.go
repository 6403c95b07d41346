package server

import (
	"time"

	"github.com/shepherd-project/shepherd/cluster/health/notify"
	"github.com/shepherd-project/shepherd/fsm"
)

// faultAftermath is how long after a drill's fault its problems may first be found. The planner adds a minute for them to end.
const faultAftermath = 10 * time.Second

// newNotify makes the service that tells the operator of findings.
func (srv *instance) newNotify() (err error) {
	srv.notify, err = notify.New(notify.Config{
		Node: srv.node, Store: srv.store, ClusterID: srv.home.CA.ClusterID(), DataDir: srv.cfg.DataDir, Keys: srv.home.Keys,
		Maintenance: func() bool { return srv.runningOperation(srv.node.Now(), faultAftermath) != nil },
		Reports:     srv.monitor.Subscribe(), Logger: srv.logger.Named("notify"), Registerer: srv.registry,
	})
	return err
}

// startNotify starts the part of notifications that runs on every server.
func (srv *instance) startNotify() error {
	srv.loops.Go(func() { srv.notify.WatchQuorum(srv.asking.Done()) })
	srv.loops.Go(func() {
		srv.followEvents(notify.Resource, srv.notify.Wake, func(key fsm.Key) {
			if key.Resource == notify.Resource {
				srv.notify.Wake()
			}
		})
	})
	return nil
}

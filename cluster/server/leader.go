package server

// leaderWork is the one list of what runs on the leader, above consensus. Each entry runs its loops through
// package loop while this server leads, until the channel is closed. Each follows the leadership by itself, so
// a backup that hangs delays no other entry in the next term.
func (srv *instance) leaderWork() []func(stopCh <-chan struct{}) {
	work := []func(<-chan struct{}){
		srv.runControllers, // controllers/controllers.go lists them
		srv.monitor.Run,
		srv.notify.Run,
		srv.recorder.Run,
		srv.collectImages,
		srv.onceReady(srv.followBackupSchedule), // the state and imported images; followers also make local backups
		srv.onceReady(srv.backupService.RunVolumes),
		srv.onceReady(srv.backupService.RunDeletions), // on followers too
	}
	if srv.backupKeeper != nil {
		work = append(work, srv.backupKeeper.Run)
	}
	if srv.quota != nil {
		work = append(work, srv.quota.Run)
	}
	return work
}

func (srv *instance) startLeaderWork() {
	srv.controllers.Add(1)
	for _, run := range srv.leaderWork() {
		srv.loops.Go(func() { run(srv.stopCh) })
	}
}

// runControllers lets stop wait for the controllers alone, before it closes the API that they use.
func (srv *instance) runControllers(stopCh <-chan struct{}) {
	defer srv.controllers.Done()
	srv.manager.Run(stopCh)
}

// onceReady delays work until the server is ready, and so knows the current state.
func (srv *instance) onceReady(run func(stopCh <-chan struct{})) func(<-chan struct{}) {
	return func(stopCh <-chan struct{}) {
		select {
		case <-srv.becameReady:
			run(stopCh)
		case <-stopCh:
		}
	}
}

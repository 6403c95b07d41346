package server

import "github.com/shepherd-project/shepherd/cluster/health/recorder"

// newRecorder makes the recorder of the history. It runs once all parts have started.
func (srv *instance) newRecorder() (err error) {
	srv.recorder, err = recorder.New(recorder.Config{
		Node: srv.node, Store: srv.store, Reports: srv.monitor.Subscribe(),
		Logger: srv.logger.Named("history"), Registerer: srv.registry,
	})
	return err
}

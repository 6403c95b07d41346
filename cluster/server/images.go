package server

import (
	"github.com/shepherd-project/shepherd/api/base/loop"
)

// collectImages looks after the imported images while this server leads, until stopCh is closed.
func (srv *instance) collectImages(stopCh <-chan struct{}) {
	runner, err := loop.NewRunner(srv.logger.Named("images"), srv.registry)
	if err != nil {
		srv.logger.Error("imported images are not collected", "error", err)
		return
	}
	loop.WhileLeading(srv.node, stopCh, func(term uint64, stopCh <-chan struct{}) {
		runner.Run(stopCh, srv.api.ImageCollection(term))
	})
}

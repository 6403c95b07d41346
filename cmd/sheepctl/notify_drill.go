package main

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/notification"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
)

const (
	// A drill asks for drillQuiet every drillRenewal, so that it expires soon after sheepctl is killed.
	drillQuiet, drillRenewal = time.Minute, 15 * time.Second
	// drillNotifyTimeout keeps a cluster that is down from delaying a drill's verdict.
	drillNotifyTimeout = 5 * time.Second
)

// quietForDrill keeps a drill's problems from being announced until end is called, which announces
// the drill's failure instead, if it has one. For a user who is no administrator it does nothing, and
// the servers stay quiet only around each fault.
func quietForDrill(ctx context.Context, c *apiclient.Client, warnings io.Writer) (end func(failure error)) {
	call := func(ctx context.Context, path string, req notification.Request) (notification.Status, error) {
		ctx, cancel := context.WithTimeout(ctx, drillNotifyTimeout)
		defer cancel()
		return callNotify(ctx, c, path, req)
	}
	status, err := call(ctx, notification.PathDrill, notification.Request{Duration: drillQuiet})
	if err != nil || len(status.Targets) == 0 {
		return func(error) {}
	}
	renewing, stop := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() {
		for {
			select {
			case <-time.After(drillRenewal):
				_, _ = call(renewing, notification.PathDrill, notification.Request{Duration: drillQuiet}) // the fault may hit it; the next one makes up for it
			case <-renewing.Done():
				return
			}
		}
	})
	return func(failure error) {
		stop()
		renewer.Wait()
		var req notification.Request
		if failure != nil {
			req.Failure = failure.Error()
		}
		if _, err := call(context.WithoutCancel(ctx), notification.PathDrill, req); err != nil && failure != nil {
			fmt.Fprintln(warnings, "Warning: the notification targets were not told of this failure:", err)
		}
	}
}

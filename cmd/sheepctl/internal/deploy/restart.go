package deploy

import (
	"context"
	"errors"
	"fmt"
)

// stablePolls is how many health checks in a row a restarted service must pass, a second apart.
const stablePolls = 3

// reload restarts the service with its present unit and program, and returns its process ID.
func reload(ctx context.Context, s *service) (string, error) {
	if _, err := s.host.output(ctx, "systemctl", "daemon-reload"); err != nil {
		return "", err
	}
	if _, err := s.systemctl(ctx, "restart"); err != nil {
		return "", err
	}
	return s.mainPID(ctx)
}

// awaitRestarted waits until the process that was started is steadily healthy.
func awaitRestarted(ctx context.Context, r *run, s *service, started string) error {
	err := r.await(ctx, r.Timeout, stablePolls, func() error {
		switch pid, err := s.mainPID(ctx); {
		case err != nil:
			return err
		case pid != started || pid == "0":
			return permanent(errors.New("it exited"))
		}
		return r.checkService(ctx, s)
	})
	if err != nil {
		return unhealthyError(ctx, s, err)
	}
	return nil
}

// unhealthyError adds the end of the service's log to the cause.
func unhealthyError(ctx context.Context, s *service, cause error) error {
	log, err := s.host.output(ctx, "journalctl", "--unit", s.role.Unit(), "--lines=10", "--output=cat", "--no-pager")
	return errors.Join(fmt.Errorf("%s: %s %s is not healthy after its restart: %w. Its log ends with:\n%s", s.host.label, s.role, s.name(), cause, printable(log)), err)
}

package runtime

import (
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// CgroupObserver times the operations on the cgroups of pods.
type CgroupObserver interface {
	// ObserveCgroup is called after a "create", "update" or "destroy", from several goroutines.
	ObserveCgroup(operation string, took time.Duration)
}

// timeCgroup runs an operation on a pod's cgroups.
func (r *Runtime) timeCgroup(operation string, do func() error) error {
	start := time.Now()
	err := do()
	if r.cfg.CgroupObserver != nil {
		r.cfg.CgroupObserver.ObserveCgroup(operation, time.Since(start))
	}
	return err
}

// IO returns the block I/O of a running container; see cgroup.Group.IO.
func (r *Runtime) IO(podUID, container string) (map[string]cgroup.DiskIO, error) {
	p, err := r.get(podUID)
	if err != nil {
		return nil, err
	}
	c, err := p.runningContainer(container)
	if err != nil {
		return nil, err
	}
	return p.attemptGroup(container, c.Attempt).IO()
}

// CountIO makes the kernel count the I/O of all containers on these devices. It uses the cgroup of
// one pod; see cgroup.Group.CountIO.
func (r *Runtime) CountIO(podUID string, devices []string) error {
	p, err := r.get(podUID)
	if err != nil {
		return err
	}
	return p.group().CountIO(devices)
}

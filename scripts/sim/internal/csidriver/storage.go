// Package csidriver simulates two CSI drivers and their storage system: the node plugins, and a
// controller that does the work of the provisioner and attacher sidecars.
//
// The storage system does whatever it is asked for, so only the cluster keeps a volume from having two
// writers. Everything here is for the inside of rt.Run.
package csidriver

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

// The names of the drivers.
const (
	// Attaching attaches a volume to a node. A detach cuts off that node's mounts.
	Attaching = "attaching.csi.test"
	// Direct has no attachments, so it relies on mount grants.
	Direct = "direct.csi.test"
)

// Storage is the storage system, and the mounts of its volumes on all nodes.
type Storage struct {
	trace   *trace.Trace
	running func() (pods map[Pod]bool)
	volumes map[string]*volume // by handle, which is also the name of the PersistentVolume
	mounts  []*mount

	restored bool // single writers are no longer checked
	outdated bool // the controller must first adopt the restored objects
}

// Pod is a pod on one node.
type Pod struct{ Node, UID string }

type volume struct {
	driver   string
	attached map[string]bool // by node
	lastNode string          // that has mounted it
	listed   bool            // the controller has seen its PersistentVolume
}

// mount is a staging path, which has no UID, or a target path.
type mount struct {
	Pod
	volume, path string
	cutOff       bool // by a detach; attaching the volume again does not repair it
}

// NewStorage returns a Storage without volumes. running returns the pods that have a running container.
func NewStorage(t *trace.Trace, running func() map[Pod]bool) *Storage {
	return &Storage{trace: t, running: running, volumes: map[string]*volume{}}
}

func (s *Storage) violate(format string, args ...any) {
	if !s.restored {
		s.trace.Failf("one mount", format, args...)
	}
}

func (s *Storage) create(handle, driver string) *volume {
	if s.volumes[handle] == nil {
		s.volumes[handle] = &volume{driver: driver, attached: map[string]bool{}}
	}
	return s.volumes[handle]
}

func (s *Storage) delete(handle string) {
	v := s.volumes[handle]
	if v == nil {
		return
	}
	if len(v.attached) > 0 || s.find(func(m *mount) bool { return m.volume == handle && !m.cutOff }) != nil {
		s.violate("%s is deleted while it is attached or mounted", handle)
	}
	s.trace.Count("CSI volumes deleted")
	delete(s.volumes, handle)
}

func (s *Storage) attach(handle, node string) error {
	v := s.volumes[handle]
	if v == nil {
		return fmt.Errorf("volume %s does not exist", handle)
	}
	if v.attached[node] = true; len(v.attached) > 1 {
		s.violate("%s is attached to %v", handle, slices.Sorted(maps.Keys(v.attached)))
	}
	return nil
}

func (s *Storage) detach(handle, node string) {
	running := s.running()
	if v := s.volumes[handle]; v != nil {
		delete(v.attached, node)
	}
	for _, m := range s.mounts {
		if m.volume != handle || m.Node != node {
			continue
		}
		m.cutOff = true
		s.trace.Count("CSI mounts cut off")
		if running[m.Pod] {
			s.violate("%s is detached from %s while pod %s runs with it", handle, node, m.UID)
		}
	}
}

func (s *Storage) find(match func(*mount) bool) *mount {
	if i := slices.IndexFunc(s.mounts, match); i >= 0 {
		return s.mounts[i]
	}
	return nil
}

func (s *Storage) mountAt(node, path string) *mount {
	return s.find(func(m *mount) bool { return m.Node == node && m.path == path })
}

// mount adds a mount, unless the node has no access to the volume.
func (s *Storage) mount(m *mount) error {
	v := s.volumes[m.volume]
	if v == nil || v.driver == Attaching && !v.attached[m.Node] {
		return status.Errorf(codes.FailedPrecondition, "volume %s does not exist, or is not attached to %s", m.volume, m.Node)
	}
	if other := s.find(func(o *mount) bool { return o.volume == m.volume && o.Node != m.Node && !o.cutOff }); other != nil {
		s.violate("%s is mounted on %s and on %s", m.volume, other.Node, m.Node)
	}
	if v.lastNode != "" && v.lastNode != m.Node {
		s.trace.Count("moves of volumes of " + v.driver)
	}
	s.trace.Count("mounts of volumes of " + v.driver)
	v.lastNode, s.mounts = m.Node, append(s.mounts, m)
	return nil
}

func (s *Storage) unmount(m *mount) {
	s.mounts = slices.DeleteFunc(s.mounts, func(other *mount) bool { return other == m })
}

// PowerCut removes a node's mounts.
func (s *Storage) PowerCut(node string) {
	s.mounts = slices.DeleteFunc(s.mounts, func(m *mount) bool { return m.Node == node })
}

// Started checks that a pod which has just started a container has a volume that it can write to.
func (s *Storage) Started(pod Pod) {
	if s.find(func(m *mount) bool { return m.Pod == pod && !m.cutOff }) == nil {
		s.violate("pod %s starts on %s without a usable mount of its volume", pod.UID, pod.Node)
	}
}

// Restored says that a backup has replaced the cluster's objects. The controller must be restarted.
func (s *Storage) Restored() { s.restored, s.outdated = true, true }

// Leaks returns an error for each volume without a PersistentVolume, and for each mount and attachment
// that no running pod uses.
func (s *Storage) Leaks(hasPersistentVolume func(name string) bool) error {
	running := s.running()
	used := func(handle, node string) bool {
		return s.find(func(m *mount) bool { return m.volume == handle && m.Node == node && running[m.Pod] }) != nil
	}
	var errs []error
	for _, handle := range slices.Sorted(maps.Keys(s.volumes)) {
		if !hasPersistentVolume(handle) {
			errs = append(errs, fmt.Errorf("volume %s has no PersistentVolume", handle))
		}
		for node := range s.volumes[handle].attached {
			if !used(handle, node) {
				errs = append(errs, fmt.Errorf("volume %s stays attached to %s", handle, node))
			}
		}
	}
	for _, m := range s.mounts {
		if !used(m.volume, m.Node) || m.UID != "" && !running[m.Pod] {
			errs = append(errs, fmt.Errorf("volume %s stays mounted on %s at %s", m.volume, m.Node, m.path))
		}
	}
	return errors.Join(errs...)
}

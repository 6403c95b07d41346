package runtime

import (
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// roots are the cgroups that pods may be in, the preferred one first. A running pod is never moved:
// its shim knows the paths, and its memory would stay charged to the old cgroup.
func (r *Runtime) roots() []cgroup.Group {
	if r.cfg.Scope == nil {
		return []cgroup.Group{r.root}
	}
	return []cgroup.Group{r.cfg.Scope.Group("pods"), r.root}
}

// MemoryCgroups returns the directories of the memory cgroups that pods may be in.
func (r *Runtime) MemoryCgroups() (dirs []string) {
	for _, root := range r.roots() {
		if root.Unified != "" {
			dirs = append(dirs, root.Unified)
		}
		for controllers, dir := range root.V1 {
			if slices.Contains(strings.Split(controllers, ","), "memory") {
				dirs = append(dirs, dir)
			}
		}
	}
	return dirs
}

// rootOf returns the root that has a cgroup of the pod, or else the fallback.
func (r *Runtime) rootOf(uid string, fallback cgroup.Group) cgroup.Group {
	for _, root := range r.roots() {
		if root.Child(groupPrefix + uid).Exists() {
			return root
		}
	}
	return fallback
}

// prepareRoot returns the root for a new pod, with the limits of all pods set.
func (r *Runtime) prepareRoot() (cgroup.Group, error) {
	if r.cfg.Scope == nil {
		return r.root, nil
	}
	root := r.roots()[0]
	if err := r.cfg.Scope.Ensure(); err != nil {
		r.log.Warn("starting a pod outside of the delegated cgroup", "error", err)
		root = r.root
	}
	r.sharing.Lock()
	defer r.sharing.Unlock()
	return root, root.Create(r.share)
}

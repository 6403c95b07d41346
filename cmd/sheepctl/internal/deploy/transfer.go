package deploy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// transfer gives what old nodes had to the agents that follow them, for Restore and Replace. Each step
// reads the cluster and does what is missing, so it can be repeated.
//
//	transfer.go           settings, labels, taints, and workloads that name a node
//	transfer_volumes.go   local volumes from their backups
//	transfer_copy.go      local volumes from a machine that still runs
//	transfer_images.go    imported images
//	transfer_sites.go     names that lead to old machines, and requests to the sites
//	transfer_evidence.go  the wait for all of that
type transfer struct {
	*run
	heirs map[string]*service // by the name of the old node
	// keepers are the other nodes whose volumes a restore checks. One without SSH access has a nil service.
	keepers map[string]*service

	backups  map[string]volumebackup.Backup // by claim
	failures map[string]int                 // of each volume's fill before this run
	refused  map[string]error               // why a volume is not being filled
	absent   map[string]bool                // the claims that had no directory
	unfilled map[string]bool                // the claims that will not get their data
	missing  []string                       // what has failed
	lost     []string                       // what was announced as a loss
}

func newTransfer(r *run) *transfer {
	return &transfer{run: r, heirs: map[string]*service{}, failures: map[string]int{}, refused: map[string]error{}, unfilled: map[string]bool{},
		keepers: map[string]*service{}, absent: map[string]bool{}, backups: map[string]volumebackup.Backup{}}
}

// successors has the new name of each old node.
func (x *transfer) successors() map[string]string {
	names := map[string]string{}
	for old, s := range x.heirs {
		names[old] = s.name()
	}
	return names
}

// inherit gives a new service the settings of an old one, unless the user gives others. It leaves out
// those whose files the machine lacks, because the service would not start.
func (in *installer) inherit(ctx context.Context, s *service, from string, old layout.Settings, sameAddress bool) error {
	h, settings := s.host, succession.Settings(old, sameAddress)
	given := merged(s.kept, h.wanted[s.role])
	if s.role == layout.Server && s != in.first() { // it gets those of the first server
		for key := range settings.Inherited(layout.Server) {
			if key != "tls-san" {
				delete(settings, key)
			}
		}
	}
	for _, key := range succession.Files(settings) {
		path := settings.Get(key)
		if given[key] != nil || path == "" {
			continue
		}
		out, err := h.output(ctx, `[ -e "$1" ] || echo absent`, path)
		if err != nil {
			return err
		}
		if out != "" {
			var removed []string
			settings, removed = succession.Without(settings, key)
			in.cost("%s lacks the file %s, so its %s does not get these settings of %s: %s. To keep them, put the file there first", h.label, path, s.role, from, strings.Join(removed, ", "))
		}
	}
	if address := old.Get(succession.ExternalIP); address != "" && !sameAddress && given[succession.ExternalIP] == nil && s.role == layout.Agent {
		in.cost("%s does not get the external address %s of %s. If you move that address to it, give it the setting %s", h.label, address, from, succession.ExternalIP)
	}
	if keys := slices.DeleteFunc(settings.Keys(), func(key string) bool { return given[key] != nil }); len(keys) > 0 {
		h.say("its %s gets these settings of %s: %s", s.role, from, strings.Join(keys, ", "))
	}
	s.kept = merged(settings, s.kept)
	return nil
}

// announceRole says what giveRole will do.
func (x *transfer) announceRole(old string, role succession.Role) {
	if parts := role.Parts(); len(parts) > 0 {
		x.heirs[old].host.say("will take over from node %s: %s", old, some(parts))
	}
}

func (x *transfer) giveRole(ctx context.Context, old string, role succession.Role) error {
	return x.patchNode(ctx, x.heirs[old].name(), role.Patch)
}

func (x *transfer) workloads(ctx context.Context) (all []succession.Workload, err error) {
	for _, kind := range slices.Sorted(maps.Keys(succession.Kinds)) {
		list, err := listOf[succession.Workload](ctx, x.first(), "/apis/"+succession.Kinds[kind]+"/"+kind+"s")
		if err != nil {
			return nil, err
		}
		for _, w := range list {
			w.Kind = kind
			all = append(all, w)
		}
	}
	return all, nil
}

// announcePins says what repin will do.
func (x *transfer) announcePins(workloads []succession.Workload) {
	names := collect(workloads, func(w succession.Workload) (string, bool) { return w.Name(), w.Repin(x.successors()) != nil })
	about(names, x.say, "warning: these workloads name an old node, and will name its successor: %s. Change your manifests too, or the next apply stops their pods")
}

// repin changes the pod templates that name an old node.
func (x *transfer) repin(ctx context.Context) error {
	workloads, err := x.workloads(ctx)
	if err != nil {
		return err
	}
	for _, w := range workloads {
		patch := w.Repin(x.successors())
		if patch == nil {
			continue
		}
		path := fmt.Sprintf("/apis/%s/namespaces/%s/%ss/%s", succession.Kinds[w.Kind], w.Metadata.Namespace, w.Kind, w.Metadata.Name)
		if err := x.first().patch(ctx, path, patch); err != nil {
			x.missing = append(x.missing, fmt.Sprintf("%s still names an old node: %v", w.Name(), err))
			continue
		}
		x.say("%s now names the new node", w.Name())
	}
	return ctx.Err()
}

package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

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
	*up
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

func newTransfer(u *up) *transfer {
	return &transfer{up: u, heirs: map[string]*service{}, failures: map[string]int{}, refused: map[string]error{}, unfilled: map[string]bool{},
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

// listOf gets the items of a collection.
func listOf[T any](ctx context.Context, via *service, path string) ([]T, error) {
	var list struct{ Items []T }
	err := via.get(ctx, path, &list)
	return list.Items, err
}

// isAbsent reports whether a server's sheepctl got the status 404.
func isAbsent(err error) bool { return err != nil && strings.Contains(err.Error(), "(NotFound)") }

// patch applies a merge patch to the object that the arguments name.
func (s *service) patch(ctx context.Context, patch any, args ...string) error {
	return s.send(ctx, patch, slices.Concat([]string{"patch", "--type=merge", "--patch-file=/dev/stdin"}, args)...)
}

// inherit gives a new service the settings of an old one, unless the user gives others. It leaves out
// those whose files the machine lacks, because the service would not start.
func (u *up) inherit(ctx context.Context, s *service, from string, old layout.Settings, sameAddress bool) error {
	h, settings := s.host, succession.Settings(old, sameAddress)
	given := merged(s.kept, h.wanted[s.role])
	if s.role == layout.Server && s != u.first() { // it gets those of the first server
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
			u.cost("%s lacks the file %s, so its %s does not get these settings of %s: %s. To keep them, put the file there first", h.label, path, s.role, from, strings.Join(removed, ", "))
		}
	}
	if address := old.Get(succession.ExternalIP); address != "" && !sameAddress && given[succession.ExternalIP] == nil && s.role == layout.Agent {
		u.cost("%s does not get the external address %s of %s. If you move that address to it, give it the setting %s", h.label, address, from, succession.ExternalIP)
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

// giveRole tries again if the Node has changed meanwhile.
func (x *transfer) giveRole(ctx context.Context, old string, role succession.Role) error {
	name := x.heirs[old].name()
	return x.await(ctx, min(x.Timeout, 30*time.Second), 1, func() error {
		var node corev1.Node
		if err := x.first().get(ctx, "/api/v1/nodes/"+name, &node); err != nil {
			return err
		}
		return x.first().patch(ctx, role.Patch(&node), "node", name)
	})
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
	var names []string
	for _, w := range workloads {
		if w.Repin(x.successors()) != nil {
			names = append(names, w.Name())
		}
	}
	if len(names) > 0 {
		x.say("warning: these workloads name an old node, and will name its successor: %s. Change your manifests too, or the next apply stops their pods", some(names))
	}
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
		if err := x.first().patch(ctx, patch, w.Kind, w.Metadata.Name, "--namespace", w.Metadata.Namespace); err != nil {
			x.missing = append(x.missing, fmt.Sprintf("%s still names an old node: %v", w.Name(), err))
			continue
		}
		x.say("%s now names the new node", w.Name())
	}
	return ctx.Err()
}

// post sends a request to one of Shepherd's own routes, and waits as long as the server works on it.
func (s *service) post(ctx context.Context, path string, request any) error {
	text, err := json.Marshal(request)
	if err != nil {
		return err
	}
	return s.host.do(ctx, strings.NewReader(string(text)), `"$@" >/dev/null`, s.command("create", "--raw", path, "--filename=-")...)
}

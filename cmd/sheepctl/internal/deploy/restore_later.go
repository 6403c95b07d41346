package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// A claim may have got another volume since the backup. The nodes' disks have the evidence, and package claimdata
// ranks it. The claim gets its newest directory back, or waits if that is in doubt.

// directories reads an agent's disk over SSH, so the agent may be stopped or of an earlier release.
func (s *service) directories(ctx context.Context) ([]volumemove.Directory, error) {
	h, dir := s.host, s.volumeDir()+"/"
	return volumemove.ListDirectories(s.name(),
		func(name string) ([]string, error) { return query(ctx, h, remote.List, dir+name) },
		func(name string) (string, error) { return h.read(ctx, dir+name) },
		func(name string) (string, error) {
			target, err := h.output(ctx, "readlink", dir+name)
			return strings.TrimSpace(target), err
		})
}

// readDisks covers the listed machines. A lost node has no directories.
func (t *restore) readDisks(ctx context.Context) (err error) {
	t.x.disks = &disks{byNode: map[string][]volumemove.Directory{}, saved: t.saved, revision: t.backup.Header.Revision}
	for old := range t.x.heirs {
		t.x.disks.byNode[old] = nil
	}
	for _, s := range t.services(func(s *service) bool { return s.role == layout.Agent && (listed(s) || s.member()) }) {
		if t.x.disks.byNode[s.name()], err = s.directories(ctx); err != nil {
			return err
		}
	}
	return nil
}

// askAgents covers the other nodes. It waits for them only while a claim's directory is not found.
func (t *restore) askAgents(ctx context.Context, claims []localVolume) error {
	d := t.x.disks
	// After the timeout, a node stays unseen, and the result says so.
	_ = t.await(ctx, min(t.Timeout, keeperTimeout), 1, func() error {
		nodes, silent := t.nodes(ctx)
		for _, node := range nodes {
			if !d.isUnseen(node.Name) {
				continue
			}
			var list []volumemove.Directory
			if t.ping(ctx, node.Name) != nil {
				silent = fmt.Errorf("node %s has not listed its volumes", node.Name)
			} else if t.first().get(ctx, nodesPath+"/"+node.Name+"/proxy"+volumemove.PathDirectories, &list) == nil {
				d.add(node.Name, list)
			}
		}
		if slices.ContainsFunc(claims, func(v localVolume) bool { return d.locate(v, nil).Newest == nil }) {
			return silent
		}
		return nil
	})
	return ctx.Err()
}

// localClaims returns the volumes of all claims of the local class, on whatever node.
func localClaims(volumes []corev1.PersistentVolume, claims []corev1.PersistentVolumeClaim) []localVolume {
	everywhere := &transfer{keepers: map[string]*service{}}
	for i := range volumes {
		everywhere.keepers[resource.NodeOfVolume(&volumes[i])] = nil
	}
	return everywhere.pickVolumes(volumes, claims)
}

// followSwitches precedes all fills.
func (t *restore) followSwitches(ctx context.Context) error {
	all, errVolumes := listOf[corev1.PersistentVolume](ctx, t.first(), volumesPath)
	claims, errClaims := listOf[corev1.PersistentVolumeClaim](ctx, t.first(), "/api/v1/persistentvolumeclaims")
	local := localClaims(all, claims)
	if err := errors.Join(errVolumes, errClaims); err != nil || len(local) == 0 {
		return err
	}
	if err := t.readDisks(ctx); err != nil {
		return err
	}
	if err := t.askAgents(ctx, local); err != nil {
		return err
	}
	local = slices.DeleteFunc(local, t.x.disks.isUnchanged)
	if len(local) == 0 {
		return nil
	}
	backups, _ := t.x.awaitCatalog(ctx) // without it, more directories count as newer; fillVolumes reports the error
	for _, v := range local {
		l := t.x.disks.locate(v, backups)
		if l.Newest != nil && l.Newest.Place != claimdata.PlaceOf(v.PersistentVolume) {
			if err := t.adopt(ctx, v, *l.Newest); err != nil {
				return err
			}
		} else if len(l.Candidates) > 0 {
			t.holdBack(v, l)
		}
	}
	return nil
}

// holdBack keeps a claim from getting its backup, if its node lacks the directory or refuses it.
func (t *restore) holdBack(v localVolume, l claimdata.Location) {
	t.x.later[v.claim] = l.Advice(v.claim, v.Name)
	for _, d := range l.Candidates {
		if d.Place == claimdata.PlaceOf(v.PersistentVolume) {
			t.x.absent[v.claim] = true // the backup's pods have stopped, whatever their status says
		}
		if d.Volume != "" && t.x.disks.isUnseen(v.old) {
			t.sayOnce("warning: unless node %s has the data of %s, %s", v.old, v, t.x.later[v.claim])
		}
	}
}

// adopt gives a claim its newest directory. If the servers refuse, the claim waits.
func (t *restore) adopt(ctx context.Context, v localVolume, newest volumemove.Directory) error {
	client, err := t.volumeClient(io.Discard)
	if err != nil {
		return err
	}
	if err := t.repinUsers(ctx, v, newest.Node); err != nil {
		return err
	}
	if err := client.Adopt(ctx, v.PersistentVolume, newest.Place); err != nil {
		t.x.missing = append(t.x.missing, fmt.Sprintf("%s has not got its newest data in %s: %v", v, newest.Place, err))
		t.x.later[v.claim] = claimdata.Location{Candidates: []volumemove.Directory{newest}}.Advice(v.claim, v.Name)
		return ctx.Err()
	}
	t.say("%s has got %s again, where its pods have last written", v, newest.Place)
	t.x.absent[v.claim] = true
	if newest.Volume != v.Name && t.x.disks.lacks(claimdata.PlaceOf(v.PersistentVolume)) {
		// It is retained by now, so this erases no files.
		if err := t.first().remove(ctx, volumesPath+"/"+v.Name); err != nil {
			return err
		}
	}
	return t.restartUsers(ctx, &corev1.PersistentVolumeClaim{ObjectMeta: v.owner})
}

// repinUsers lets the backup's workloads follow a claim to a node that they do not select.
func (t *restore) repinUsers(ctx context.Context, v localVolume, to string) error {
	node, err := t.readNode(ctx, to)
	if err != nil {
		return unlessAbsent(err) // the adoption reports that
	}
	excluded := slices.DeleteFunc(usersOf(v, t.saved.Pods), func(pod corev1.Pod) bool {
		matches, invalid := nodeaffinity.GetRequiredNodeAffinity(&pod).Match(node)
		return matches && invalid == nil
	})
	return t.x.repinSome(ctx, map[string]string{v.old: to}, func(w *succession.Workload) bool {
		return slices.ContainsFunc(excluded, w.Owns)
	})
}

// usersOf returns the pods that need a volume's claim.
func usersOf(v localVolume, pods []corev1.Pod) []corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(pod corev1.Pod) bool {
		return !wire.PodActive(&pod) || !claims(pod, *v.PersistentVolume)
	})
}

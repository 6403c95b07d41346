package deploy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/retry"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/nodefeature"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// nodesCanMove reports whether the old node can send a volume to its successor while the pods run.
func (p *replacement) nodesCanMove(v localVolume) bool {
	if p.inPlace || !p.drains || p.source() == nil || volumes.CheckServers(p.cluster.Members) != nil {
		return false
	}
	sends := slices.Contains(p.node.Status.DeclaredFeatures, nodefeature.VolumeMoves)
	return sends && v.claim != "" && handover.VolumeStateOf(v.Annotations) == handover.VolumeCreated
}

// ownVolumes returns the volumes that are still on the old node.
func (p *replacement) ownVolumes(ctx context.Context) ([]localVolume, error) {
	all, err := p.x.volumes(ctx)
	elsewhere := func(v localVolume) bool { return resource.NodeOfVolume(v.PersistentVolume) != p.Node }
	return slices.DeleteFunc(all, elsewhere), err
}

// moveBetweenNodes runs `volume move` for each claim. One whose move fails stays for the copy through this machine.
func (p *replacement) moveBetweenNodes(ctx context.Context) error {
	own, err := p.ownVolumes(ctx)
	if err != nil {
		return err
	}
	config := &rest.Config{Host: "https://" + anyServer, UserAgent: "sheepctl"}
	api, err := coreclient.NewForConfigAndClient(config, &http.Client{Transport: p.first().host.transport})
	if err != nil {
		return err
	}
	client := &volumes.Client{API: api, Out: io.Discard}
	for _, v := range slices.DeleteFunc(own, func(v localVolume) bool { return !p.nodesCanMove(v) }) {
		if err := p.lease.check(); err != nil {
			return err
		}
		client.Progress = lineSayer{p.run, v.String()}
		err := client.Move(ctx, v.claim, v.heir.name(), false) // it may have moved with another claim of its pod
		if failure, ended := errors.AsType[*volumes.MoveError](err); ended && !failure.Move.Canceled {
			p.say("warning: the nodes cannot move %s, so it is copied through this machine: %s", v, failure.Move.Error)
			continue
		}
		if err != nil {
			return fmt.Errorf("move %s: %w", v, err)
		}
		if err := forgetOriginal(ctx, api.PersistentVolumes(), v.Name); err != nil {
			return fmt.Errorf("%s has moved, but its old PersistentVolume stays: %w", v, err)
		}
		p.sayMoved(v)
	}
	return nil
}

// forgetOriginal deletes the PersistentVolume of an original, but only while that leaves its data on the old machine.
func forgetOriginal(ctx context.Context, api coreclient.PersistentVolumeInterface, name string) error {
	return unlessAbsent(retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		v, err := api.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if !volumemove.IsOriginal(v) || v.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
			return nil
		}
		return api.Delete(ctx, name, *metav1.NewRVDeletionPrecondition(v.ResourceVersion))
	}))
}

func (p *replacement) sayMoved(v localVolume) {
	p.say("%s has moved to node %s. Delete its old data when you no longer want it: %s:%s/%s",
		v, v.heir.name(), p.host.label, p.source().volumeDir(), v.Name)
}

// lineSayer prints each write as a line of the command's progress.
type lineSayer struct {
	run     *run
	subject string
}

func (l lineSayer) Write(line []byte) (int, error) {
	l.run.say("%s: %s", l.subject, strings.TrimSpace(string(line)))
	return len(line), nil
}

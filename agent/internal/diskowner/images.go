package diskowner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// imageUseInterval is how often the images of running pods are marked as used.
	imageUseInterval = time.Minute
	// gcEventInterval spaces routine events, so that the Node's rate limit for events is left
	// for the loss of imported images.
	gcEventInterval = 5 * time.Minute
)

// ImagesConfig configures the Store of unused images.
type ImagesConfig struct {
	NodeName, Dir string
	Images        *image.Store
	// BoundPods returns all pods bound to this node, and whether they were ever listed.
	BoundPods   func() (map[types.UID]*corev1.Pod, bool)
	LayersInUse func() ([]string, error)
	// Event records an event about the Node.
	Event func(ref corev1.ObjectReference, kind, reason, message string)
	// NodeStatus is kicked when the Node's images have changed.
	NodeStatus chan<- struct{}
	Logger     hclog.Logger
}

type unusedImages struct {
	cfg    ImagesConfig
	marked time.Time // belongs to list

	mu        sync.Mutex
	lastEvent map[string]time.Time // by the event's reason
}

// Images returns the Store of the images that no pod needs.
func Images(cfg ImagesConfig) Store {
	u := &unusedImages{cfg: cfg, lastEvent: map[string]time.Time{}}
	return Store{Dir: cfg.Dir, List: u.list, Erase: u.erase}
}

func (u *unusedImages) list(ctx context.Context) ([]diskspace.Kept, error) {
	needed, known := u.needed()
	if !known {
		return nil, nil // after a boot, every image looks unused
	}
	if time.Since(u.marked) >= imageUseInterval {
		u.marked = time.Now()
		if err := u.cfg.Images.MarkUsed(needed.Refs...); err != nil {
			return nil, err
		}
	}
	return u.cfg.Images.Unused(ctx, needed)
}

// needed returns the images of this node's pods, started or not, and whether the pods are known.
func (u *unusedImages) needed() (image.Needed, bool) {
	pods, known := u.cfg.BoundPods()
	var refs []string
	for _, pod := range pods {
		if wire.PodFinished(pod) {
			continue
		}
		for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
			refs = append(refs, c.Image)
		}
		for _, v := range pod.Spec.Volumes {
			if v.Image != nil {
				refs = append(refs, v.Image.Reference)
			}
		}
		for _, c := range pod.Spec.EphemeralContainers {
			refs = append(refs, c.Image)
		}
	}
	return image.Needed{Refs: refs, Layers: u.cfg.LayersInUse}, known
}

func (u *unusedImages) erase(ctx context.Context, planned []diskspace.Kept) (tree.Usage, error) {
	needed, _ := u.needed() // the pods were known when the images were listed
	result, err := u.cfg.Images.Collect(ctx, needed, planned)
	if err != nil && !errors.Is(err, ctx.Err()) {
		u.routineEvent(corev1.EventTypeWarning, "ImageGCFailed", fmt.Sprintf("Image garbage collection failed: %v", err))
	}
	if len(result.Pulled) > 0 {
		u.cfg.Logger.Info("unused images removed to free disk space", "images", result.Pulled)
		u.routineEvent(corev1.EventTypeNormal, "ImagesRemoved", "Removed unused images to free disk space: "+strings.Join(result.Pulled, ", "))
	}
	for refs := range slices.Chunk(result.Imported, 8) {
		u.cfg.Logger.Warn("unused imported images removed to free disk space", "images", refs)
		u.event(corev1.EventTypeWarning, "ImportedImageRemoved",
			"The disk is nearly full. Removed unused imported images; if pods need them, run sheepctl image import again: "+strings.Join(refs, ", "))
	}
	if len(result.Pulled)+len(result.Imported) > 0 {
		loop.Kick(u.cfg.NodeStatus)
	}
	return result.Freed, err
}

func (u *unusedImages) routineEvent(kind, reason, message string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.lastEvent[reason]) >= gcEventInterval {
		u.lastEvent[reason] = time.Now()
		u.event(kind, reason, message)
	}
}

// event uses the Node's name as its UID, as the kubelet does: clients search for that.
func (u *unusedImages) event(kind, reason, message string) {
	node := u.cfg.NodeName
	u.cfg.Event(corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: node, UID: types.UID(node)}, kind, reason, message)
}

package podsync

import (
	"fmt"
	"os"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
	"github.com/shepherd-project/shepherd/agent/runtime"
)

// pullImages pulls the images of the pod's image volumes. Until all are present it returns when to
// check again; zero means when a pull ends.
func (v *volumeSyncer) pullImages(pod *corev1.Pod) (next time.Duration, done bool) {
	done = true
	for i := range pod.Spec.Volumes {
		spec := &pod.Spec.Volumes[i]
		if spec.Image == nil {
			continue
		}
		state := v.images[spec.Name]
		if state == nil {
			state = newContainerState(spec.Name)
			v.images[spec.Name] = state
		}
		if (imageFetcher{v.podHandle}).ensure(pod, &corev1.Container{Image: spec.Image.Reference, ImagePullPolicy: spec.Image.PullPolicy}, state) != nil {
			continue
		}
		done = false
		if wait := state.pullWait(); wait > 0 && (next == 0 || wait < next) {
			next = wait
		}
	}
	return next, done
}

// useImages adds the pulled images to a sandbox's configuration. The sandbox's record protects
// their layers from garbage collection.
func (v *volumeSyncer) useImages(cfg *runtime.PodConfig) error {
	defer clear(v.images) // the next sandbox resolves them again
	if cfg.Labels == nil {
		cfg.Labels = map[string]string{}
	}
	cfg.VolumeLayers = map[string][]string{}
	for name, state := range v.images {
		for _, layer := range state.image.Layers {
			if _, err := os.Stat(layer); err != nil {
				return volumeError{fmt.Errorf("volume %q: its image was removed while the pod waited: %w", name, err)}
			}
		}
		cfg.Labels[podspec.LabelVolumeImage+name], cfg.VolumeLayers[name] = state.image.RepoDigest(), state.image.Layers
	}
	return nil
}

// reportImages adds the volumes' digests to a report, or why containers wait for one.
func (v *volumeSyncer) reportImages(r *podstatus.Report, sandbox *runtime.PodStatus, report func(container string) podstatus.Container) {
	if sandbox != nil {
		r.SandboxLabels = sandbox.Labels
	}
	for i := range r.Pod.Spec.Volumes {
		state := v.images[r.Pod.Spec.Volumes[i].Name]
		if state == nil || state.image != nil || state.waiting == "" {
			continue
		}
		for _, s := range r.Plan.Starts {
			c := report(s.Container.Name)
			c.Waiting, c.WaitMessage = state.waiting, fmt.Sprintf("volume %q: %s", state.name, state.waitMessage)
			r.Containers[s.Container.Name] = c
		}
		return
	}
}

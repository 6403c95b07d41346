package runtime

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// TryPod finds out whether this machine can start a pod, without an image. The container has an empty root,
// so a start that works goes through every step and ends with execve's ENOENT. The caller removes the pod.
func (r *Runtime) TryPod(ctx context.Context, pod PodConfig) error {
	empty := filepath.Join(r.cfg.RunDir, "empty")
	if err := os.MkdirAll(empty, 0o755); err != nil {
		return err
	}
	if err := r.CreatePod(ctx, pod); err != nil {
		return err
	}
	err := r.StartContainer(ctx, pod.UID, ContainerConfig{Name: "test", RootLayers: []string{empty}, Args: []string{"/none"}})
	if step := new(StartError); errors.As(err, &step) && step.Step == "exec" && step.Errno == unix.ENOENT {
		return nil
	}
	return err
}

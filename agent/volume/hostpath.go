package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	corev1 "k8s.io/api/core/v1"
)

// prepareHostPath is checkHostPath with a timeout.
func (m *Manager) prepareHostPath(ctx context.Context, v *corev1.HostPathVolumeSource) error {
	_, err := onShare(ctx, m, filepath.Clean(v.Path), func() (struct{}, error) { return struct{}{}, checkHostPath(v) })
	return err
}

// checkHostPath makes or checks what the type of a hostPath volume asks for.
func checkHostPath(v *corev1.HostPathVolumeSource) error {
	if !filepath.IsAbs(v.Path) {
		return fmt.Errorf("%w: host path %q is not absolute", ErrInvalid, v.Path)
	}
	kind := corev1.HostPathUnset
	if v.Type != nil {
		kind = *v.Type
	}
	switch kind {
	case corev1.HostPathUnset: // containerd creates what is missing, and charts rely on it
		if _, err := os.Lstat(v.Path); errors.Is(err, fs.ErrNotExist) {
			return os.MkdirAll(v.Path, 0o755)
		}
	case corev1.HostPathDirectoryOrCreate:
		if err := os.MkdirAll(v.Path, 0o755); err != nil {
			return err
		}
	case corev1.HostPathFileOrCreate:
		// Only what is new is opened: a FIFO would not let go.
		f, err := os.OpenFile(v.Path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
		if err == nil {
			err = f.Close()
		}
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	st, err := os.Stat(v.Path)
	if err != nil {
		return err
	}
	mode := st.Mode()
	ok := map[corev1.HostPathType]bool{
		corev1.HostPathUnset: true, corev1.HostPathDirectory: mode.IsDir(), corev1.HostPathDirectoryOrCreate: mode.IsDir(),
		corev1.HostPathFile: mode.IsRegular(), corev1.HostPathFileOrCreate: mode.IsRegular(),
		corev1.HostPathSocket: mode&os.ModeSocket != 0, corev1.HostPathCharDev: mode&os.ModeCharDevice != 0,
		corev1.HostPathBlockDev: mode&os.ModeDevice != 0 && mode&os.ModeCharDevice == 0,
	}[kind]
	if !ok {
		return fmt.Errorf("host path %s is not of type %q", v.Path, kind)
	}
	return nil
}

package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/wire"
)

// permissions are those of a volume's files, or of one of them.
type permissions struct {
	mode os.FileMode
	user *int64 // nil: the pod names none
}

var defaultPermissions = permissions{mode: 0o644}

// with overrides the parts that are not nil.
func (p permissions) with(mode *int32, user *int64) permissions {
	if mode != nil {
		p.mode = os.FileMode(*mode) & os.ModePerm
	}
	if user != nil {
		p.user = user
	}
	return p
}

func (p permissions) file(data []byte) file {
	return file{data: data, mode: p.mode, uid: ptr.Deref(p.user, 0)}
}

// file is one file of a volume that is made from objects.
type file struct {
	data []byte
	mode os.FileMode
	uid  int64 // of its owner; 0 is root
}

// payload collects the files, by path, of a volume made from objects.
type payload struct {
	m       *Manager
	pod     *corev1.Pod
	info    Info
	files   map[string]file
	size    int     // of all files, in bytes
	missing []error // what must be there and is not; each is an ErrMissing
}

// isFromObjects reports whether the agent writes the files of a volume. Containers can only read those.
func isFromObjects(v *corev1.Volume) bool {
	return v.ConfigMap != nil || v.Secret != nil || v.DownwardAPI != nil || v.Projected != nil
}

func (p *payload) collect(ctx context.Context, v *corev1.Volume) error {
	switch {
	case v.ConfigMap != nil:
		s := v.ConfigMap
		return p.configMap(ctx, s.Name, s.Items, isTrue(s.Optional), defaultPermissions.with(s.DefaultMode, s.DefaultUser))
	case v.Secret != nil:
		s := v.Secret
		return p.secret(ctx, s.SecretName, s.Items, isTrue(s.Optional), defaultPermissions.with(s.DefaultMode, s.DefaultUser))
	case v.DownwardAPI != nil:
		return p.downward(v.DownwardAPI.Items, defaultPermissions.with(v.DownwardAPI.DefaultMode, v.DownwardAPI.DefaultUser))
	}
	def := defaultPermissions.with(v.Projected.DefaultMode, v.Projected.DefaultUser)
	for _, s := range v.Projected.Sources {
		var err error
		switch {
		case s.ConfigMap != nil:
			err = p.configMap(ctx, s.ConfigMap.Name, s.ConfigMap.Items, isTrue(s.ConfigMap.Optional), def)
		case s.Secret != nil:
			err = p.secret(ctx, s.Secret.Name, s.Secret.Items, isTrue(s.Secret.Optional), def)
		case s.DownwardAPI != nil:
			err = p.downward(s.DownwardAPI.Items, def)
		case s.ServiceAccountToken != nil:
			err = p.token(ctx, s.ServiceAccountToken, def)
		default:
			err = fmt.Errorf("%w: projection", ErrUnsupported)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// token adds a token for the pod's service account. Only its owner can read it, and the pod's group if there
// is one. The owner is the volume's user, or else the user that all containers run as. Where none of these is known,
// every user of the containers can read it, for the image may name any.
func (p *payload) token(ctx context.Context, t *corev1.ServiceAccountTokenProjection, def permissions) error {
	text, err := p.m.cfg.Tokens.Token(ctx, p.pod, t)
	if err != nil {
		return fmt.Errorf("token of service account %q: %w", p.pod.Spec.ServiceAccountName, err)
	}
	own := def.with(nil, t.User)
	if user, known := userOf(p.pod); known && own.user == nil {
		own.user = &user
	}
	if own.user != nil || fsGroup(p.pod) != nil {
		own.mode = 0o600
	}
	return p.add(t.Path, own.file([]byte(text)))
}

// userOf is the user that the pod names for all its containers alike.
func userOf(pod *corev1.Pod) (uid int64, known bool) {
	var common *int64
	if psc := pod.Spec.SecurityContext; psc != nil {
		common = psc.RunAsUser
	}
	for i, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		user := common
		if c.SecurityContext != nil && c.SecurityContext.RunAsUser != nil {
			user = c.SecurityContext.RunAsUser
		}
		if user == nil || i > 0 && *user != uid {
			return 0, false
		}
		uid, known = *user, true
	}
	return uid, known
}

func isTrue(b *bool) bool { return b != nil && *b }

func (p *payload) configMap(ctx context.Context, name string, items []corev1.KeyToPath, optional bool, def permissions) error {
	cm, err := p.m.cfg.Objects.ConfigMap(ctx, p.pod.Namespace, name)
	data := map[string][]byte{}
	if err == nil {
		for k, v := range cm.Data {
			data[k] = []byte(v)
		}
		for k, v := range cm.BinaryData {
			data[k] = v
		}
	}
	return p.project(fmt.Sprintf("configmap %q", name), data, err, items, optional, def)
}

func (p *payload) secret(ctx context.Context, name string, items []corev1.KeyToPath, optional bool, def permissions) error {
	s, err := p.m.cfg.Objects.Secret(ctx, p.pod.Namespace, name)
	var data map[string][]byte
	if err == nil {
		data = s.Data
	}
	return p.project(fmt.Sprintf("secret %q", name), data, err, items, optional, def)
}

func missingError(what string) error {
	return wire.WithCause(fmt.Errorf("%s %w", what, ErrMissing), wire.CauseConfiguration)
}

// project chooses the keys of an object that become files: all, or the items.
// err is that of reading the object.
func (p *payload) project(what string, data map[string][]byte, err error, items []corev1.KeyToPath, optional bool, def permissions) error {
	switch {
	case apierrors.IsNotFound(err):
		if !optional {
			p.missing = append(p.missing, missingError(what))
		}
		return nil
	case err != nil:
		return fmt.Errorf("%s: %w", what, err)
	}
	if len(items) == 0 {
		for k, v := range data {
			if err := p.add(k, def.file(v)); err != nil {
				return err
			}
		}
		return nil
	}
	for _, item := range items {
		v, ok := data[item.Key]
		if !ok {
			if !optional {
				p.missing = append(p.missing, missingError(fmt.Sprintf("key %q of %s", item.Key, what)))
			}
			continue
		}
		if err := p.add(item.Path, def.with(item.Mode, item.User).file(v)); err != nil {
			return err
		}
	}
	return nil
}

func (p *payload) downward(items []corev1.DownwardAPIVolumeFile, def permissions) error {
	for _, item := range items {
		var value string
		var err error
		switch {
		case item.FieldRef != nil:
			value, err = p.info.Field(p.pod, item.FieldRef.FieldPath)
		case item.ResourceFieldRef != nil:
			value, err = p.info.Resource(p.pod, item.ResourceFieldRef.ContainerName, item.ResourceFieldRef)
		default:
			err = ErrInvalid
		}
		if err != nil {
			return fmt.Errorf("downward API file %q: %w", item.Path, err)
		}
		if err := p.add(item.Path, def.with(item.Mode, item.User).file([]byte(value))); err != nil {
			return err
		}
	}
	return nil
}

// add takes a file, unless all have no place in the volume: a few lines can name the
// same large object again and again.
func (p *payload) add(path string, f file) error {
	if !filepath.IsLocal(path) || strings.HasPrefix(path, "..") {
		return fmt.Errorf("%w: file path %q", ErrInvalid, path)
	}
	path = filepath.Clean(path)
	p.size += len(f.data) - len(p.files[path].data)
	p.files[path] = f
	if p.size > memoryBytes {
		return errNoPlace
	}
	return nil
}

// These names are the kubelet's. Programs that watch or walk a volume know them.
const (
	generationPrefix = "..2006_01_02_15_04_05." // a layout of a time
	dataLink         = "..data"
	nextLink         = "..data_tmp"
)

// writePayload makes dir show exactly files. The files are written to a new
// directory, and one rename of the link "..data" switches over; the names in
// dir are links through it.
func writePayload(dir string, files map[string]file, gid *int64) error {
	current := filepath.Join(dir, dataLink)
	if err := setDirGroup(dir, gid); err != nil {
		return err
	}
	fresh, err := os.MkdirTemp(dir, time.Now().UTC().Format(generationPrefix))
	if err != nil {
		return err
	}
	if err := fill(fresh, files, gid); err != nil {
		return errors.Join(err, tree.Remove(context.Background(), fresh))
	}
	old, err := os.Readlink(current)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	next := filepath.Join(dir, nextLink)
	if err := os.Remove(next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(filepath.Base(fresh), next); err != nil {
		return err
	}
	if err := os.Rename(next, current); err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	if err := linkNames(root, ".", "."); err != nil {
		return err
	}
	if old != "" {
		return tree.Remove(context.Background(), filepath.Join(dir, filepath.Base(old)))
	}
	return nil
}

// setDirGroup makes a directory readable, and gives it to the pod's fsGroup if there is one. What is
// created in it then inherits that group.
func setDirGroup(dir string, gid *int64) error {
	if gid == nil {
		return os.Chmod(dir, 0o755)
	}
	if err := os.Chown(dir, -1, int(*gid)); err != nil {
		return err
	}
	return os.Chmod(dir, 0o755|os.ModeSetgid)
}

func fill(dir string, files map[string]file, gid *int64) error {
	if err := setDirGroup(dir, gid); err != nil {
		return err
	}
	for name, f := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, f.data, 0o600); err != nil {
			return err
		}
		m, group := f.mode, -1
		if gid != nil {
			group = int(*gid)
			m |= 0o440
		}
		if err := os.Chown(path, int(f.uid), group); err != nil {
			return err
		}
		if err := os.Chmod(path, m); err != nil { // whatever the umask is
			return err
		}
	}
	return nil
}

// same says whether dir holds exactly files.
func same(dir string, files map[string]file) bool {
	target, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return false
	}
	n := 0
	err = filepath.WalkDir(target, func(p string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		rel, err := filepath.Rel(target, p)
		if err != nil {
			return err
		}
		want, ok := files[rel]
		if !ok || !d.Type().IsRegular() {
			return errDiffers
		}
		data, err := os.ReadFile(p)
		if err == nil && !bytes.Equal(data, want.data) {
			err = errDiffers
		}
		n++
		return err
	})
	return err == nil && n == len(files)
}

var errDiffers = errors.New("content differs")

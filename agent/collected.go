package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
)

// collectedPods is where the links to the logs lead, as seen from their own directory.
const collectedPods = "../pods/"

// collected shows the logs of the machine's pods where log collectors look for them on any node
// of Kubernetes: as DIR/pods/NAMESPACE_POD_UID/CONTAINER/N.log, and by a link to each in
// DIR/containers. Collectors are pods that see no more of the machine than DIR. So what they
// find there cannot be links to the logs' own place: it is mounted.
type collected struct {
	logs   string // where the runtime keeps them
	dir    string
	logger hclog.Logger
	failed string // what was logged last
}

func newCollected(cfg *Config, logs string) *collected {
	c := &collected{logs: logs, dir: cfg.PodLogDir, logger: hclog.NewNullLogger()}
	if cfg.Logger != nil {
		c.logger = cfg.Logger.Named("pod logs")
	}
	return c
}

func (c *collected) pods() string  { return filepath.Join(c.dir, "pods") }
func (c *collected) links() string { return filepath.Join(c.dir, "containers") }

// look shows what there is now. A failure is logged once: pods run without it.
func (c *collected) look(context.Context) {
	failed := ""
	if err := c.show(); err != nil {
		failed = err.Error()
	}
	if failed != "" && failed != c.failed {
		c.logger.Warn("cannot expose pod logs to log collectors", "error", failed)
	}
	c.failed = failed
}

func (c *collected) show() error {
	if err := c.mount(); err != nil {
		return err
	}
	if err := os.MkdirAll(c.links(), 0o755); err != nil {
		return err
	}
	logs, err := fs.Glob(os.DirFS(c.logs), "*/*/*.log")
	if err != nil {
		return err
	}
	want := make(map[string]string, len(logs))
	for _, log := range logs {
		if name, ok := collectedName(log); ok {
			want[name] = collectedPods + log
		}
	}
	errs := []error{c.unlink(want)}
	for name, target := range want {
		errs = append(errs, os.Symlink(target, filepath.Join(c.links(), name)))
	}
	return errors.Join(errs...)
}

// collectedName is POD_NAMESPACE_CONTAINER-ID.log: collectors read all of these from it.
func collectedName(log string) (string, bool) {
	pod, file, _ := strings.Cut(log, "/")
	container, attempt, _ := strings.Cut(file, "/")
	parts := strings.Split(pod, "_")
	var n int
	if _, err := fmt.Sscanf(attempt, "%d.log", &n); err != nil || len(parts) != 3 {
		return "", false
	}
	_, id, _ := strings.Cut(containerID(parts[2], container, n), "://")
	name := parts[1] + "_" + parts[0] + "_" + container + "-" + id
	return name[:min(len(name), unix.NAME_MAX-len(".log"))] + ".log", true // cut as a kubelet does
}

// mount makes the logs appear in the directory, unless they do already. It hides nothing: with
// files of somebody else there, such as a kubelet's, it fails.
func (c *collected) mount() error {
	if c.mounted() {
		return nil
	}
	if err := os.MkdirAll(c.pods(), 0o755); err != nil {
		return err
	}
	others, err := os.ReadDir(c.pods())
	if err != nil {
		return err
	}
	if len(others) > 0 {
		return fmt.Errorf("%s has files that are not from this agent, such as %s", c.pods(), others[0].Name())
	}
	if err := unix.Mount(c.logs, c.pods(), "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s on %s: %w", c.logs, c.pods(), err)
	}
	return nil
}

func (c *collected) mounted() bool {
	shown, err := os.Stat(c.pods())
	if err != nil {
		return false
	}
	logs, err := os.Stat(c.logs)
	return err == nil && os.SameFile(shown, logs)
}

// unlink removes the agent's own links that are not wanted, and takes those that are there from want.
func (c *collected) unlink(want map[string]string) error {
	entries, err := os.ReadDir(c.links())
	if err != nil {
		return err
	}
	var errs []error
	for _, e := range entries {
		path := filepath.Join(c.links(), e.Name())
		target, err := os.Readlink(path)
		switch {
		case err != nil || !strings.HasPrefix(target, collectedPods): // somebody else's
		case want[e.Name()] == target:
			delete(want, e.Name())
		default:
			errs = append(errs, os.Remove(path))
		}
	}
	return errors.Join(errs...)
}

// remove takes away all that show has made. The logs stay.
func (c *collected) remove() error {
	if !c.mounted() {
		return nil
	}
	if err := unix.Unmount(c.pods(), unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", c.pods(), err)
	}
	if err := c.unlink(nil); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, dir := range []string{c.pods(), c.links()} {
		if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTEMPTY) {
			return err
		}
	}
	return nil
}

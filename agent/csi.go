package agent

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/gentype"

	"github.com/shepherd-project/shepherd/agent/internal/csi"
	"github.com/shepherd-project/shepherd/agent/internal/mounts"
	"github.com/shepherd-project/shepherd/agent/internal/problem"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/wire"
)

// fencedVolumeInterval is how often the agent looks for volumes of killed fenced pods.
const fencedVolumeInterval = 500 * time.Millisecond

func (c *Config) csiRecordDir() string { return filepath.Join(c.DataDir, "csi") }

// checkCSI says why the node cannot run CSI drivers.
func (c *Config) checkCSI() error {
	if c.KubeletDir == "" {
		return errors.New("--kubelet-dir is empty")
	}
	return nil
}

// openVolumes opens the volume manager, and the CSI records behind it.
func (a *Agent) openVolumes() (err error) {
	c := a.client
	a.csi, err = csi.New(csi.Config{
		NodeName: a.cfg.NodeName, KubeletDir: a.cfg.KubeletDir, RecordDir: a.cfg.csiRecordDir(), Logger: a.logger.Named("csi"),
		API: csi.API{
			Nodes: c.Nodes(), Volumes: c.Volumes(), Secret: objects{c}.Secret, Token: newTokens(c).forDriver,
			Claims:      func(namespace string) csi.Writer[*corev1.PersistentVolumeClaim] { return c.Claims(namespace) },
			CSINodes:    gentype.NewClient("csinodes", c.storage, c.params, "", func() *storagev1.CSINode { return &storagev1.CSINode{} }),
			Drivers:     gentype.NewClient("csidrivers", c.storage, c.params, "", func() *storagev1.CSIDriver { return &storagev1.CSIDriver{} }),
			Attachments: gentype.NewClient("volumeattachments", c.storage, c.params, "", func() *storagev1.VolumeAttachment { return &storagev1.VolumeAttachment{} }),
		},
		Chown: func(ctx context.Context, pod *corev1.Pod, path string) error {
			return volume.ApplyFSGroup(ctx, pod, path, corev1.FSGroupChangeAlways)
		},
	})
	if err != nil {
		return err
	}
	if damaged := a.csi.Damaged(); len(damaged) > 0 {
		a.problems.Report(problem.Problem{Type: "CSIRecordUnreadable", Cause: strings.Join(damaged, "; "), Remedy: csi.DamageRemedy})
	}
	vc := a.cfg.volumes(c)
	vc.CSI = a.csi
	a.volumes, err = volume.New(vc)
	return err
}

// runCSI starts driver registration and the work on volumes.
func (a *Agent) runCSI(l *loops, pods *podManager, nodes *nodeWatch) {
	pods.csi = a.csi
	a.csi.Use(csi.Hooks{Pod: pods.find, Event: pods.events.about, Wake: pods.volumeChanged, Node: func() *corev1.Node {
		nodes.mu.Lock()
		defer nodes.mu.Unlock()
		return nodes.nodes[nodes.name]
	}})
	l.spawn("CSI", a.csi.Run)
}

// volumeChanged ends the backoff of a pod that waits for a volume.
func (m *podManager) volumeChanged(uid string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if w := m.workers[uid]; w != nil {
		w.volumeChanged.Store(true)
		kick(w.wake)
	}
}

// fenceLease is zero for a pod without a valid fence annotation.
func fenceLease(pod *corev1.Pod) time.Duration {
	lease, _ := time.ParseDuration(pod.Annotations[wire.AnnotationFence]) // podWorker.lease reports the error
	return max(lease, 0)
}

// releaseFenced gives up the volumes of fenced pods that do not run, because the leader may be
// about to attach them elsewhere. Pod workers cannot do that: they wait for a server.
func (m *podManager) releaseFenced(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	every(ctx, m.logger, "fenced volumes", fencedVolumeInterval, nil, func(ctx context.Context) {
		fenced := slices.DeleteFunc(m.csi.Uses(""), func(u csi.Use) bool { return u.Lease == 0 || u.Released })
		if len(fenced) == 0 {
			return
		}
		alive := map[string]bool{}
		for _, st := range m.runtime.Pods(ctx) {
			alive[st.UID] = st.Alive
		}
		for _, u := range fenced {
			if alive[u.PodUID] || !m.lostLease(ctx, u.PodUID) {
				continue
			}
			wg.Go(func() { // a dead mount delays no other pod
				err := m.volumes.Release(u.PodUID, func() bool { return m.lostLease(ctx, u.PodUID) })
				if err != nil && !errors.Is(err, csi.ErrPending) {
					m.logger.Error("cannot release the volumes of a fenced pod, retrying", "uid", u.PodUID, "error", err)
				}
			})
		}
	})
}

// lostLease reports whether a fenced pod's sandbox has died since the pod last requested a volume,
// or whether it has no sandbox and has made no request for a whole lease. A request needs a server.
func (m *podManager) lostLease(ctx context.Context, uid string) bool {
	var last csi.Use
	for _, u := range m.csi.Uses(uid) {
		if !u.Inline && !u.Requested.Before(last.Requested) {
			last = u
		}
	}
	for _, st := range m.runtime.Pods(ctx) {
		if st.UID == uid && (st.Alive || st.CreatedAt.After(last.Requested)) {
			return !st.Alive
		}
	}
	return time.Since(last.Requested) > last.Lease
}

// isDriver reports whether a pod can register a CSI driver.
func (m *podManager) isDriver(pod *corev1.Pod) bool {
	dir := filepath.Clean(m.cfg.KubeletDir)
	return pod != nil && m.csi != nil && slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.HostPath != nil && (filepath.Clean(v.HostPath.Path) == dir || mounts.Within(v.HostPath.Path, filepath.Join(dir, "plugins_registry")))
	})
}

// drainVolumes waits during a shutdown until the volumes of all pods that are not spared are unstaged.
func (m *podManager) drainVolumes(ctx context.Context, deadline time.Time, spared func(*corev1.Pod) bool) {
	if m.csi == nil {
		return
	}
	var except []string
	for _, u := range m.csi.Uses("") {
		if pod := m.find(u.PodUID); pod == nil || spared(pod) {
			except = append(except, u.PodUID)
		}
	}
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	if err := m.csi.Drain(ctx, except...); err != nil {
		m.logger.Warn("some CSI volumes stay in use until the node is back, or is marked out of service", "error", err)
	}
}

package podsync

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/host/podsize"
	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/netsync"
	"github.com/shepherd-project/shepherd/agent/network/resolvconf"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/csi"
	"github.com/shepherd-project/shepherd/api/base/hostdns"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rehearsal"
)

// createSandbox makes what the pod's containers share. It returns how long to
// wait after a failure, zero for success.
func (w *worker) createSandbox(ctx context.Context, pod *corev1.Pod) time.Duration {
	if wait := time.Until(w.sandboxAt); !w.volumes.changed.Swap(false) && wait > 0 {
		return wait
	}
	if field := rehearsal.BypassesPodNetwork(pod); w.cfg.Rehearsal && field != "" {
		w.cfg.Events.Pod(pod, "", corev1.EventTypeWarning, "FailedCreatePodSandBox",
			"A rehearsal starts no pod with %s, because it could reach the outside", field)
		wait := w.sandboxRetry.Next()
		w.sandboxAt = time.Now().Add(wait)
		return wait
	}
	if w.cfg.ReclaimDisk != nil {
		w.cfg.ReclaimDisk(ctx)
	}
	err := w.tryCreateSandbox(ctx, pod)
	if err == nil {
		w.sandboxRetry.Reset()
		return 0
	}
	if ctx.Err() != nil {
		return time.Millisecond
	}
	if errors.Is(err, csi.ErrAttachLimit) { // its controller replaces it on another node
		w.rejection = podstatus.Rejection{Reason: "VolumeAttachmentLimitExceeded", Message: err.Error()}
		return time.Millisecond
	}
	if errors.Is(err, csi.ErrPending) {
		w.sandboxAt = time.Now().Add(time.Second)
		return time.Second
	}
	if !errors.As(err, new(volumeError)) || errors.As(err, new(syscall.Errno)) { // not for a missing Secret or claim
		w.cfg.SelfTest.Suspect()
	}
	wait := w.sandboxRetry.Next()
	if lease := fenceLease(pod); lease > 0 {
		wait = min(wait, lease/3) // see Manager.lostLease
	}
	awaitsClaim := errors.Is(err, volume.ErrUnbound) || errors.Is(err, volume.ErrUncompared)
	if awaitsClaim || errors.Is(err, network.ErrNotConfigured) || errors.Is(err, errDNSUnknown) || errors.Is(err, netsync.ErrNotEnforced) || errors.Is(err, errPredecessor) {
		wait = time.Second // the pod CIDR and the Services may arrive at any moment
	}
	first := w.sandboxAt.IsZero()
	w.sandboxAt = time.Now().Add(wait)
	if first && errors.Is(err, volume.ErrUnbound) {
		return wait // every new claim is unbound for a moment
	}
	w.logger.Warn("cannot create pod, retrying", "pod", pod.Namespace+"/"+pod.Name, "error", err)
	if errors.As(err, new(volumeError)) {
		w.cfg.Events.PodWarning(pod, "", "FailedMount", cmp.Or(wire.CauseOf(err), wire.CauseVolume), "Failed to set up volumes: %v", err)
	} else {
		w.cfg.Events.Pod(pod, "", corev1.EventTypeWarning, "FailedCreatePodSandBox", "Failed to create pod sandbox: %v", err)
	}
	return wait
}

func (w *worker) tryCreateSandbox(ctx context.Context, pod *corev1.Pod) error {
	if err := w.m.displaceUnknown(ctx, pod); err != nil {
		return volumeError{err}
	}
	if err := w.fence.checkPredecessor(ctx, pod); err != nil {
		return volumeError{err}
	}
	if err := w.cfg.Features.Check(pod); err != nil {
		return err
	}
	name, err := podspec.KernelHostname(pod, w.cfg.ClusterDomain, w.cfg.Machine.Hostname)
	if err != nil {
		return err
	}
	cfg := runtime.PodConfig{
		UID: w.uid, Namespace: pod.Namespace, Name: pod.Name, Hostname: name,
		HostNetwork: pod.Spec.HostNetwork, HostIPC: pod.Spec.HostIPC, HostPID: pod.Spec.HostPID,
		HugePages:         podsize.PodHugePages(pod),
		SharePIDNamespace: ptr.Deref(pod.Spec.ShareProcessNamespace, false), UserNamespace: podspec.HasUserNamespace(pod), Labels: map[string]string{labelProfiles: profilesEnforced, labelProbes: probesExpanded},
		Resources: podspec.PodResources(pod), Sysctls: podspec.Sysctls(pod), StopGrace: max(podspec.GracePeriod(pod), time.Millisecond),
	}
	if !pod.Spec.HostNetwork {
		path, err := w.addNetwork(ctx, pod)
		if err != nil {
			return err
		}
		cfg.NetNS = path
		if w.cfg.Policies.Any() { // the policies of other nodes need the pod's IP
			w.cfg.Reporter.Set(w.report(ctx, pod))
		}
	}
	if err := w.cfg.Policies.Admit(ctx, pod); err != nil {
		return err
	}
	if err := w.volumes.create(ctx, pod); err != nil {
		return err
	}
	if cfg.Hosts, err = podspec.HostsFile(pod, w.cfg.ClusterDomain, podspec.Hostname(pod), w.ips(pod).Pod, podspec.NodeHostsPath); err != nil {
		return err
	}
	if cfg.ResolvConf, err = w.resolvConf(pod, false); err != nil {
		return err
	}
	if cfg.Lease, cfg.LeaseFrom, err = w.fence.lease(ctx, pod); err != nil {
		return err
	}
	if err := w.volumes.useImages(&cfg); err != nil {
		return err
	}
	if err := w.cfg.Volumes.Hold(pod, func() error { return w.cfg.Runtime.CreatePod(ctx, cfg) }); err != nil && !errors.Is(err, runtime.ErrExists) {
		return err
	}
	// In a new sandbox the init containers run again, before the others.
	for i := range pod.Spec.InitContainers {
		w.container(pod.Spec.InitContainers[i].Name).state = ""
	}
	for i := range pod.Spec.Containers {
		w.container(pod.Spec.Containers[i].Name).oldSandbox = true
	}
	return nil
}

// addNetwork connects the pod, and returns the path of its network namespace.
func (w *worker) addNetwork(ctx context.Context, pod *corev1.Pod) (netns string, err error) {
	if !podspec.HasUserNamespace(pod) {
		netns, _, err = w.cfg.Network.AddPod(ctx, w.uid, podspec.HostPorts(pod)...)
		return netns, err
	}
	owned, err := w.cfg.Runtime.PrepareUserNamespace(w.uid)
	if err != nil {
		return "", err
	}
	netns, _, err = w.cfg.Network.AddPodIn(ctx, w.uid, owned, podspec.HostPorts(pod)...)
	return netns, err
}

// errDNSUnknown says that Services are not known yet.
var errDNSUnknown = errors.New("cluster DNS address unknown: Services have not synced yet")

// resolvConf returns the pod's current resolv.conf.
func (w *worker) resolvConf(pod *corev1.Pod, running bool) (string, error) {
	servers, ok := w.cfg.DNS.Servers()
	if !ok && resolvconf.UsesClusterDNS(pod) {
		return "", errDNSUnknown
	}
	if len(servers) == 0 && resolvconf.UsesClusterDNS(pod) {
		if running {
			return "", errDNSUnknown // it keeps what it has
		}
		w.cfg.Events.Pod(pod, "", corev1.EventTypeWarning, "MissingClusterDNS",
			"The node has no cluster DNS, so the pod resolves only external names for now. Check the Node's conditions and Service kube-system/kube-dns")
	}
	r := resolvconf.ForPod(pod, w.cfg.ClusterDomain, servers, hostdns.ResolvConf, hostdns.SystemdResolvConf)
	left, text := r.Truncate(), r.String()
	if len(left) > 0 && text != w.lastResolvConf {
		w.cfg.Events.Pod(pod, "", corev1.EventTypeWarning, "DNSConfigForming", "resolv.conf limits exceeded, omitted: %s", strings.Join(left, " "))
	}
	return text, nil
}

// refreshResolvConf updates the resolv.conf of a running pod. It may be from an earlier version,
// and the host's own changes with its networks.
func (w *worker) refreshResolvConf(ctx context.Context, pod *corev1.Pod) {
	text, err := w.resolvConf(pod, true)
	if err != nil || text == w.lastResolvConf {
		return
	}
	if err := w.cfg.Runtime.SetResolvConf(ctx, w.uid, text); err != nil {
		if ctx.Err() == nil {
			w.logger.Warn("cannot update the pod's resolv.conf; keeping the previous DNS settings", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		}
		return
	}
	w.lastResolvConf = text
}

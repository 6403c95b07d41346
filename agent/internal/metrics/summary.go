package metrics

import (
	"encoding/json"
	"net/http"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/wire"
)

// summary serves GET /stats/summary in the kubelet's format: CPU usage, working sets and claims.
type summary struct {
	node   string
	usage  *usageSampler
	find   func(uid string) *corev1.Pod
	claims func() map[types.NamespacedName]*volume.Space
}

func (s *summary) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var usage wire.Usage
	if json.Unmarshal(s.usage.current(r.Context()), &usage) != nil {
		http.Error(w, "cannot measure node resource usage: see the agent's log", http.StatusServiceUnavailable)
		return
	}
	at, claims := metav1.NewTime(usage.Time), s.claims()
	convert := func(u wire.Used) (*statsapi.CPUStats, *statsapi.MemoryStats) {
		return &statsapi.CPUStats{Time: at, UsageNanoCores: &u.CPU}, &statsapi.MemoryStats{Time: at, WorkingSetBytes: &u.Memory}
	}
	out := statsapi.Summary{Node: statsapi.NodeStats{NodeName: s.node}, Pods: []statsapi.PodStats{}}
	out.Node.CPU, out.Node.Memory = convert(usage.Node)
	for _, st := range s.usage.pods(r.Context()) {
		pod := statsapi.PodStats{PodRef: statsapi.PodReference{Namespace: st.Namespace, Name: st.Name, UID: st.UID}, StartTime: metav1.NewTime(st.CreatedAt)}
		var total wire.Used
		for _, c := range st.Containers {
			if used, ok := usage.Pods[st.UID][c.Name]; ok {
				cpu, memory := convert(used)
				pod.Containers = append(pod.Containers, statsapi.ContainerStats{Name: c.Name, StartTime: metav1.NewTime(c.StartedAt), CPU: cpu, Memory: memory})
				total.CPU, total.Memory = total.CPU+used.CPU, total.Memory+used.Memory
			}
		}
		pod.CPU, pod.Memory = convert(total)
		if spec := s.find(st.UID); spec != nil {
			pod.VolumeStats = claimStats(spec, claims, at)
		}
		if len(pod.Containers)+len(pod.VolumeStats) > 0 {
			out.Pods = append(out.Pods, pod)
		}
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(out) // fails only if the client has gone
}

func claimStats(pod *corev1.Pod, claims map[types.NamespacedName]*volume.Space, at metav1.Time) (out []statsapi.VolumeStats) {
	for _, v := range pod.Spec.Volumes {
		name := volume.ClaimName(pod, &v)
		if s := claims[types.NamespacedName{Namespace: pod.Namespace, Name: name}]; s != nil {
			out = append(out, statsapi.VolumeStats{Name: v.Name, PVCRef: &statsapi.PVCReference{Namespace: pod.Namespace, Name: name},
				FsStats: statsapi.FsStats{Time: at, CapacityBytes: &s.Capacity, AvailableBytes: &s.Available, UsedBytes: &s.Used,
					Inodes: &s.Files, InodesFree: &s.FilesFree, InodesUsed: &s.FilesUsed}})
		}
	}
	return out
}

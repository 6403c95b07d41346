package main

import "github.com/spf13/pflag"

func (s *settings) agentFlags(f *pflag.FlagSet) {
	a := &s.agent
	f.StringVar(&a.LocalAddr, "local-addr", a.LocalAddr, "loopback HOST:PORT of the local API proxy, which forwards to any live server; empty disables it")
	f.IntVar(&a.KubeletPort, "kubelet-port", 0, "HTTPS port that serves node metrics to tokens that may get nodes/metrics; Prometheus charts expect 10250; 0 disables it")
	f.StringToStringVar(&a.Labels, "node-labels", nil, "labels that the Node joins with, KEY=VALUE; to change them later: sheepctl label node")
	f.Var(&taints{&a.Taints}, "node-taints", "taints that the Node is created with, KEY[=VALUE]:EFFECT")
	f.StringVar(&a.CloudProvider, "cloud-provider", "", "external: a new Node takes no pods until your cloud's controller has initialized it")
	f.StringVar(&a.ProviderID, "provider-id", "", "spec.providerID that the Node is created with (default: the cloud's controller sets it)")
	f.IntVar(&a.HealthPort, "health-port", a.HealthPort, "HTTP port at which cloud load balancers probe this node, as they do kube-proxy; 0 disables it")
	f.IntVar(&a.MaxPods, "max-pods", a.MaxPods, "maximum pods on this node")
	f.Int64Var(&a.ContainerPids, "container-pids", 0, "PID limit of a container, counting processes and threads (default: 1/8 of the node's limit for all pods)")
	f.StringToStringVar(&a.SystemReserved, "system-reserved", nil, "CPU and memory that pods must leave to the host and its server, as in cpu=500m,memory=2Gi (default: 100Mi, and about 1/8 of the machine if it has a server)")
	f.StringVar(&a.PodLogDir, "pod-log-dir", a.PodLogDir, "directory whose subdirectories pods and containers expose pod logs to log collectors; empty disables it")
	f.StringVar(&a.KubeletDir, "kubelet-dir", a.KubeletDir, "directory with the kubelet's layout for CSI drivers, device plugins, the pod-resources API, seccomp profiles, and the pod volumes that backup tools read; they must be configured with the same path; empty disables all of them")
	f.StringVar(&a.ShimPath, "shim", "", "path of shepherd-shim (default: beside this binary)")
	f.DurationVar(&a.HeartbeatInterval, "heartbeat-interval", a.HeartbeatInterval, "interval between agent heartbeats")
	f.DurationVar(&a.HeartbeatTimeout, "heartbeat-timeout", a.HeartbeatTimeout, "timeout for one heartbeat to one server")
	f.DurationVar(&a.SyncInterval, "sync-interval", a.SyncInterval, "interval between full pod syncs")
	f.DurationVar(&a.NodeStatusInterval, "node-status-interval", a.NodeStatusInterval, "interval between status updates of an unchanged node")
}

package agent

import (
	"cmp"
	"context"
	"path/filepath"
	"slices"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/replicas"
	"github.com/shepherd-project/shepherd/agent/volume/replicas/drbd"
	"github.com/shepherd-project/shepherd/api/volume/replica/drbdhost"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/vipstate"
)

func (c *Config) replicaDir() string { return filepath.Join(c.DataDir, drbdhost.Dir) }

// replicas returns what is needed to stop the node's copies of replicated volumes.
func (c *Config) replicas(r *runtime.Runtime, volumes func() *volume.Manager) replicas.Config {
	dataDir, runDir := c.replicaDir(), filepath.Join(c.RunDir, "replicated-volumes")
	logger := cmp.Or(c.Logger, hclog.NewNullLogger())
	return replicas.Config{
		NodeName: c.NodeName, DataDir: dataDir, RunDir: runDir, Kernel: drbd.Kernel{DataDir: dataDir, RunDir: runDir}, Logger: logger.Named("replicas"),
		Pods: replicas.Pods{Kill: r.KillPod, Unmount: func(uid, name string, names []string) error { return volumes().Revoke(uid, name, names) }},
	}
}

// openReplicas comes before the volume manager, which mounts through it.
func (a *Agent) openReplicas() (err error) {
	rc := a.cfg.replicas(a.runtime, func() *volume.Manager { return a.volumes })
	rc.API, rc.RunReflector, rc.Now, rc.NodeStatus = a.client.Volumes(), a.nodes.RunReflector, a.client.Clock().Now, a.nodeStatus
	rc.Addresses, rc.SetPeers, rc.Pods.Wake = a.nodes.IPsOf, a.network.SetReplicaPeers, a.pods.VolumeChanged
	rc.LocalPath = func(ctx context.Context, name string) (string, error) {
		source, err := a.client.Objects().Volume(ctx, name) // it has the record of its directory
		if err != nil {
			return "", err
		}
		return a.volumes.Local().FindUnused(ctx, source)
	}
	rc.IsReady = func(ctx context.Context, name string) (bool, error) {
		node, err := a.client.Nodes().Get(ctx, name, metav1.GetOptions{})
		// A node that owns VIPs stays Ready until it has handed them over.
		stopping := func(c corev1.NodeCondition) bool {
			return c.Type == vipstate.ConditionStopping && c.Status == corev1.ConditionTrue
		}
		return err == nil && wire.NodeReady(node) && !slices.ContainsFunc(node.Status.Conditions, stopping), err
	}
	rc.Disks = &a.disks
	rc.HookShutdown = a.cfg.hookShutdown
	a.replicas, err = replicas.New(context.Background(), rc)
	return err
}

package simnode

import (
	"context"
	"encoding/json"
	"net/http"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/hostmemory"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	ingressproxy "github.com/shepherd-project/shepherd/agent/ingress/proxy"
	"github.com/shepherd-project/shepherd/agent/internal/diskowner"
	"github.com/shepherd-project/shepherd/agent/internal/eviction"
	"github.com/shepherd-project/shepherd/agent/internal/nodeapi"
	"github.com/shepherd-project/shepherd/agent/internal/podsource"
	"github.com/shepherd-project/shepherd/agent/volume/deletedvolumes"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
)

const diskBytes, diskFiles = 100 << 30, 1 << 20

// startMachineParts starts what only the agent of a Machine has.
func (a *agent) startMachineParts(g *loop.Group, pods *podsource.Store) {
	routes := &forwardingProxy{proxy: proxy{nodeStatus: a.nodeStatus}, to: a.on.boot.Load().proxy}
	routes.table.Store(&routetable.Table{})
	a.startRoutes(g, routes)
	handler := a.nodeAPI(routes.to)
	g.Go("node API", func(ctx context.Context) { nodeapi.ServeStreams(ctx, a.pool, handler, a.Logger) })
	g.Go("volume moves", a.moveVolumes)
	g.Go("volume tasks", a.runVolumeTasks)
	localDir, replicaDir := filepath.Join(a.DataDir, "local-volumes"), filepath.Join(a.DataDir, "replicated-volumes")
	evictor := eviction.New(eviction.Config{
		DataDir: a.DataDir, LocalVolumeDir: localDir, MeasureClaim: tree.Measure,
		HostMemory: func() (hostmemory.Space, error) { return hostmemory.Space{Total: memory, Available: memory}, nil },
		Pods:       a.podSync, Runtime: idleRuntime{a.Host}, Volumes: a.volumes, LocalVolumes: a.local,
		BoundPods: pods.Snapshot, Pressure: &a.pressure, SelfTest: a.selfTest, NodeStatus: a.nodeStatus, Logger: a.Logger,
	})
	g.Go("eviction", evictor.Run)
	deleted := func(dir string, all func() []*corev1.PersistentVolume) diskowner.Store {
		return diskowner.Volumes(deletedvolumes.Config{
			NodeName: a.NodeName, Dir: dir, Volumes: all, Delete: a.client.Objects().EraseForSpace,
			Event: a.events.Object, Now: a.client.Clock().Now, Logger: a.Logger,
		})
	}
	g.Go("disk owner", diskowner.New(diskowner.Config{
		Dirs:    []string{a.DataDir},
		Measure: func(string) (diskspace.Space, error) { return a.diskSpace(), nil },
		Stores:  []diskowner.Store{deleted(localDir, a.local.All), deleted(replicaDir, a.replicas.All)},
		Users:   evictor.DiskUsers, Report: evictor.ReportDisk, Logger: a.Logger,
	}).Run)
}

// forwardingProxy passes its tables on to a real proxy.
type forwardingProxy struct {
	proxy
	to *ingressproxy.Embedded
}

func (p *forwardingProxy) Set(t *routetable.Table) {
	p.to.Set(t)
	p.proxy.Set(t)
}

// idleRuntime completes an eviction.Runtime.
type idleRuntime struct{ *Host }

func (idleRuntime) PIDs(string) (used, limit int64, err error) { return 0, 1 << 20, nil }

func (r idleRuntime) KillPod(ctx context.Context, uid string) error { return r.kill(ctx, uid) }

func (a *agent) diskSpace() diskspace.Space {
	space := diskspace.Space{Total: tree.Usage{Bytes: diskBytes, Files: diskFiles}}
	space.Free.Files = diskFiles / 2
	if !a.on.IsDiskFull() {
		space.Free.Bytes = diskBytes / 2
	}
	return space
}

func (a *agent) usage() wire.NodeUsage {
	space := a.diskSpace()
	disk := wire.DiskUsage{Path: a.DataDir}
	disk.Bytes = wire.Fill{Used: diskBytes - space.Free.Bytes, Capacity: diskBytes}
	disk.Inodes = wire.Fill{Used: diskFiles - space.Free.Files, Capacity: diskFiles}
	usage := wire.NodeUsage{Capacity: wire.Used{CPU: 8e9, Memory: memory}, Disks: []wire.DiskUsage{disk}}
	for _, v := range a.local.All() {
		if ref := v.Spec.ClaimRef; ref != nil && v.Status.Phase == corev1.VolumeBound {
			claim := wire.ClaimUsage{Namespace: ref.Namespace, Name: ref.Name, Disk: disk.Path, Unlimited: true}
			claim.Bytes.Capacity = v.Spec.Capacity.Storage().Value()
			usage.Claims = append(usage.Claims, claim)
		}
	}
	return usage
}

// nodeAPI serves what the monitor and a drill ask of an agent.
func (a *agent) nodeAPI(p *ingressproxy.Embedded) http.Handler {
	mux := http.NewServeMux()
	serve := func(pattern string, response func(*http.Request) any) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			_ = json.NewEncoder(w).Encode(response(r)) // the server reports a response that is cut off
		})
	}
	serve("GET /healthz", func(*http.Request) any { return "ok" })
	serve("GET "+wire.PathNodeUsage, func(*http.Request) any { return a.usage() })
	serve("GET "+routetable.PathTraffic, func(*http.Request) any { return p.Traffic() })
	serve("POST "+wire.PathUnplug, func(r *http.Request) any { return a.unplug(r) })
	mux.HandleFunc("GET "+volumemove.PathDirectories, a.volumes.ServeDirectories)
	mux.HandleFunc("GET "+volumemove.PathCopies, a.volumes.ServeCopies)
	return mux
}

func (a *agent) unplug(r *http.Request) wire.FaultMachine {
	machine := wire.FaultMachine{ID: a.Host.bootID, Addresses: []string{a.NodeIP.String()}}
	duration, err := wire.ParseFaultDuration(r.FormValue("duration"))
	if err != nil {
		machine.Refusal = err.Error()
	} else if r.FormValue("dryRun") == "false" {
		time.AfterFunc(wire.FaultDelay, func() { a.on.cfg.Unplug(duration) })
	}
	return machine
}

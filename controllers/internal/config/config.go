// Package config holds the settings of all controllers.
package config

import (
	"fmt"
	"net/netip"
	"sync/atomic"
	"time"
)

// Config holds the settings of all controllers. A period is the time between two reconciles unless
// a change starts one sooner. An idle controller backs off to four periods, unless it has a
// deadline.
type Config struct {
	SchedulerPeriod   time.Duration
	ReplicationPeriod time.Duration
	AutoscalerPeriod  time.Duration
	ServicePeriod     time.Duration
	NodePeriod        time.Duration
	GCPeriod          time.Duration
	NamespacePeriod   time.Duration

	// NodeMonitorGrace is the heartbeat age at which a node becomes NotReady.
	NodeMonitorGrace time.Duration
	// EvictionGrace is how long a node may be NotReady before its pods are removed.
	// Pods may name a time of their own, with tolerations.
	EvictionGrace time.Duration
	// DisableEarlyFailover turns off the early verdict on nodes, and so all steps that follow from it.
	DisableEarlyFailover bool
	// Rebalance moves pods of Deployments to restore their spread. RebalanceDelay is how long both
	// nodes of a move must have been stable, and how old the pod must be.
	Rebalance      bool
	RebalanceDelay time.Duration
	// LeasePeriod is the time between two batches of node leases.
	LeasePeriod time.Duration
	// MaxStateBytes is the storage quota for new objects of controllers, by fsm's View.Size; 0
	// means unlimited.
	MaxStateBytes int64
	// StorageQuota replaces MaxStateBytes with a value that may change. It may be nil.
	StorageQuota *atomic.Int64

	// ClusterCIDR is divided into one pod CIDR for each node, with a prefix of NodeMask or
	// NodeMaskIPv6 bits. ServiceCIDR holds the cluster IPs. Its first address belongs to the Service
	// default/kubernetes. Both are of the primary IP family.
	ClusterCIDR  netip.Prefix
	NodeMask     int
	NodeMaskIPv6 int
	ServiceCIDR  netip.Prefix
	// SecondaryClusterCIDR and SecondaryServiceCIDR are of the other family. They are zero unless the
	// cluster is dual-stack.
	SecondaryClusterCIDR, SecondaryServiceCIDR netip.Prefix
	// DefaultCIDRs says that nobody has given those CIDRs, so it is no mistake if the cluster has others.
	DefaultCIDRs bool

	// LoadBalancerRange is the pool of VIPs for Services of type LoadBalancer, in the local
	// network.
	LoadBalancerRange AddressRanges
	// VIP is the address that the API, at its port, shares with the ingress proxy. It may be zero.
	VIP netip.AddrPort
	// Reserved are addresses in the pool that no Service gets, beside those of nodes and servers:
	// the API's VIP and the gateway.
	Reserved []netip.Addr
	// HolderGrace is the heartbeat age at which a node's VIPs fail over.
	HolderGrace time.Duration

	// LogReconciles shows the controllers' work at level Info: the first reconcile of each,
	// and later ones that change something. A controller logs at most one such line per second.
	LogReconciles bool

	// EventTTL is how long events are kept, in cluster time.
	EventTTL time.Duration
	// FinishedPods is how many pods without a controller are kept after they
	// have succeeded or failed; the oldest ones go first.
	FinishedPods int

	// StopTimeout is how long a loop may take to stop before the process ends.
	StopTimeout time.Duration
}

// Default returns the settings that the README documents.
func Default() Config {
	return Config{
		SchedulerPeriod:   2 * time.Second,
		ReplicationPeriod: 5 * time.Second,
		AutoscalerPeriod:  15 * time.Second,
		ServicePeriod:     5 * time.Second,
		NodePeriod:        10 * time.Second,
		GCPeriod:          5 * time.Second,
		NamespacePeriod:   5 * time.Second,
		NodeMonitorGrace:  40 * time.Second,
		EvictionGrace:     60 * time.Second,
		Rebalance:         true,
		RebalanceDelay:    time.Minute,
		LeasePeriod:       time.Minute,
		ClusterCIDR:       netip.MustParsePrefix("10.42.0.0/16"),
		NodeMask:          24,
		NodeMaskIPv6:      64,
		ServiceCIDR:       netip.MustParsePrefix("10.43.0.0/16"),
		HolderGrace:       4 * time.Second,
		EventTTL:          time.Hour,
		FinishedPods:      1000,
		StopTimeout:       10 * time.Second,
	}
}

// Validate names the first setting that cannot work.
func (c *Config) Validate() error {
	for _, p := range []struct {
		name  string
		value time.Duration
	}{
		{"scheduler period", c.SchedulerPeriod},
		{"replication period", c.ReplicationPeriod},
		{"autoscaler period", c.AutoscalerPeriod},
		{"service period", c.ServicePeriod},
		{"node period", c.NodePeriod},
		{"garbage collection period", c.GCPeriod},
		{"namespace period", c.NamespacePeriod},
		{"node monitor grace", c.NodeMonitorGrace},
		{"lease period", c.LeasePeriod},
		{"holder-grace", c.HolderGrace},
		{"event TTL", c.EventTTL},
		{"stop timeout", c.StopTimeout},
	} {
		if p.value <= 0 {
			return fmt.Errorf("controllers: %s must be positive, not %s", p.name, p.value)
		}
	}
	if c.EvictionGrace < 0 {
		return fmt.Errorf("controllers: eviction grace must not be negative, not %s", c.EvictionGrace)
	}
	if c.RebalanceDelay < 0 {
		return fmt.Errorf("controllers: rebalance delay must not be negative, not %s", c.RebalanceDelay)
	}
	if c.FinishedPods < 0 {
		return fmt.Errorf("controllers: number of finished pods must not be negative, not %d", c.FinishedPods)
	}
	return validateCIDRs(c)
}

// CurrentQuota returns the current storage quota for controllers; 0 means unlimited.
func (c *Config) CurrentQuota() int64 {
	if c.StorageQuota != nil {
		return c.StorageQuota.Load()
	}
	return c.MaxStateBytes
}

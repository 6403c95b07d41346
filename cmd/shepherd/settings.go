package main

import (
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/shepherd-project/shepherd/agent"
	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/apiserver/audit"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/controllers"
	"github.com/shepherd-project/shepherd/fsm"
)

// Modes of the daemon.
const (
	modeServer     = "server"
	modeAgent      = "agent"
	modeStandalone = "standalone"
)

// settings is everything that can be set, as one list of flags. The same
// names are keys of the configuration file, and of the environment as
// SHEPHERD_NAME.
type settings struct {
	Mode       string
	Name       string
	Addr       string
	Advertise  string
	VIP        string
	APIAddress string
	TLSSAN     []string
	DataDir    string
	Bootstrap  bool
	Join       []string
	TokenFile  string
	NodeName   string
	RunDir     string
	CgroupRoot string
	ConfigFile string
	LogLevel   string
	LogJSON    bool

	AllowFaults bool
	Supervised  bool
	ownAgent    atomic.Pointer[agent.Agent] // nil until this process runs one

	CertificateTTL time.Duration
	TokenTTL       time.Duration
	StopTimeout    time.Duration

	memory *serverMemory // set by complete

	port        port.Config
	store       fsm.Config
	cluster     consensus.Config
	backups     backup.Schedule
	api         apiserver.Config
	controllers controllers.Config
	audit       audit.Config
	agent       agent.Config

	cleanup          bool // only the agent's directories matter
	configOptional   bool // of the command cleanup, for the agent's installed file
	installing       bool // of the commands install and check
	acceptDifference bool // of the command recover
	acceptLoss       bool // of the command recover
	flags            *pflag.FlagSet
	groups           []*pflag.FlagSet         // the same flags, as --help shows them
	roles            map[string][]layout.Role // setting -> the roles on which it has an effect
	set              map[string]string        // setting -> where its value came from, unless default
	misread          map[string]string        // setting -> what earlier releases made of its YAML, such as 8 of 010
	warnings         []settingWarning
	mayBeZero        []string // settings for which 0 means something, though it is not their default
}

// commandLevel is the highest command level that this program can apply. Tests
// make it run as another build.
var commandLevel uint8 = fsm.Level

// newSettings returns the defaults, bound to a set of flags.
func newSettings() *settings {
	s := &settings{
		port: port.DefaultConfig(), store: fsm.DefaultConfig(), cluster: consensus.DefaultConfig(), backups: backup.DefaultSchedule(),
		api: apiserver.DefaultConfig(), controllers: controllers.DefaultConfig(), audit: audit.DefaultConfig(), agent: agent.DefaultConfig(),
		flags: pflag.NewFlagSet("shepherd", pflag.ContinueOnError), set: map[string]string{}, misread: map[string]string{},
		roles: map[string][]layout.Role{},
	}
	s.store.Level = commandLevel
	s.flags.SortFlags = false
	s.flags.Usage = func() {} // the error names the flag; the whole list would hide it
	s.addGroups()
	return s
}

func (s *settings) mainFlags(f *pflag.FlagSet) {
	f.StringVar(&s.Mode, "mode", "", "role of this machine: server, agent, or standalone (both in one process; bootstraps itself)")
	f.StringVar(&s.Name, "name", "", "name of this server (default: the host name)")
	f.StringVar(&s.Addr, "addr", ":"+defaultPort, "HOST:PORT to listen on; one TLS port carries the API, Raft and agent traffic")
	f.StringVar(&s.Advertise, "advertise", "", "HOST[:PORT] at which others reach this server (default: --addr's host, else its address in the Raft configuration, else its source address towards --join, else that of the default route)")
	f.StringVar(&s.VIP, "vip", "", "virtual IP (VIP) for the API and all sites, owned by one healthy node: an unused IP address in the nodes' subnet, the same on all servers")
	f.StringVar(&s.APIAddress, "api-address", "", "virtual IP (VIP) for API clients alone, owned by one healthy server: an unused IP address in the servers' subnet, the same on all servers")
	f.StringSliceVar(&s.TLSSAN, "tls-san", nil, "additional host names and IPs (subject alternative names) for the server's certificate")
	f.StringVar(&s.DataDir, "data-dir", "/var/lib/shepherd", "directory for persistent data")
	f.BoolVar(&s.Bootstrap, "bootstrap", false, "create a new cluster if the data directory is empty")
	f.StringSliceVar(&s.Join, "join", nil, "HOST[:PORT] of servers to join, any that are up")
	f.StringVar(&s.TokenFile, "token-file", "", "file with the join token: a copy of token/server or token/agent in the data directory of any server")
	f.StringVar(&s.NodeName, "node-name", "", "name of this machine's Node (default: the host name)")
	f.StringVar(&s.RunDir, "run-dir", "/run/shepherd", "directory for runtime state that must not survive a reboot")
	f.StringVar(&s.CgroupRoot, "cgroup-root", "/shepherd", "parent cgroup of pods; with the default, hosts with systemd and cgroup v2 use the delegated shepherd-pods.scope instead")
	f.StringVar(&s.ConfigFile, "config", "", "YAML file with any of these settings as keys; flags override SHEPHERD_* variables, which override the file")
	f.StringVar(&s.LogLevel, "log-level", "info", "log level: trace, debug, info, warn or error")
	f.BoolVar(&s.LogJSON, "log-json", false, "log as JSON")
}

func (s *settings) clusterFlags(f *pflag.FlagSet) {
	t := &s.cluster.Timing
	f.Float64Var(&t.Scale, "timing-scale", t.Scale, "multiplier for the Raft, failure detector and forwarding timeouts; use more than 1 on high-latency links")
	f.DurationVar(&t.Heartbeat, "raft-heartbeat", t.Heartbeat, "Raft heartbeat timeout: a follower without leader contact for this long starts an election")
	f.DurationVar(&t.Election, "raft-election", t.Election, "Raft election timeout: a candidate without a result for this long retries")
	f.DurationVar(&t.LeaderLease, "raft-leader-lease", t.LeaderLease, "Raft leader lease timeout: a leader without quorum contact for this long steps down")
	f.DurationVar(&t.Commit, "raft-commit", t.Commit, "Raft commit timeout: how long an idle leader waits before it sends followers the commit index")
	f.DurationVar(&t.Transport, "raft-transport", t.Transport, "timeout for a Raft RPC")
	f.DurationVar(&t.Forward, "forward-timeout", t.Forward, "timeout for forwarding a write to the leader, including retries after a failover")
	f.DurationVar(&t.Propose, "propose-timeout", t.Propose, "timeout for a Raft proposal")
	f.DurationVar(&t.Read, "read-timeout", t.Read, "timeout for the read index of a linearizable read")
	f.DurationVar(&t.Round, "round-timeout", t.Round, "timeout for one round of requests to a quorum")
	f.DurationVar(&t.Promote, "promote-interval", t.Promote, "interval at which the leader checks whether a new server can be promoted to voter")
	f.DurationVar(&t.Status, "status-timeout", t.Status, "timeout for collecting the status of the members")
	f.DurationVar(&t.Majority, "majority-timeout", t.Majority, "timeout for reads and writes while too few servers are reachable for a quorum")
	f.BoolVar(&s.cluster.FailureDetector, "failure-detector", s.cluster.FailureDetector, "elect a new leader as soon as a majority of the servers has lost the old one; false also stops the disk watchdog, relays and leadership transfers in a partial partition")
	f.DurationVar(&t.Ping, "detector-ping", t.Ping, "interval between failure detector pings to the leader; an idle cluster pings up to five times less often")
	f.DurationVar(&t.Silence, "detector-silence", t.Silence, "failure detector timeout: a server that does not respond for this long is considered lost; unless this is raised, a leader that has always been prompt gets a quarter of it")
	f.DurationVar(&t.Standby, "detector-standby", t.Standby, "how long the next candidate waits for the preferred one to start an election")
	f.DurationVar(&t.ElectionWait, "detector-patience", t.ElectionWait, "how long the next candidate waits for an election in progress")
	f.DurationVar(&t.DiskStall, "disk-stall", t.DiskStall, "disk stall timeout: a leader exits if its disk blocks, and a quorum of the other servers shows working disks for this long")
	f.DurationVar(&s.cluster.DeadServerGrace, "dead-server-grace", s.cluster.DeadServerGrace, "time after which a dead server is removed, if three voters remain; 0 disables removal")
	f.DurationVar(&s.cluster.DeadJoinerGrace, "dead-joiner-grace", s.cluster.DeadJoinerGrace, "time after which a dead server that never became a voter is removed; 0 disables removal")
	s.mayBeZero = append(s.mayBeZero, "dead-server-grace", "dead-joiner-grace")
}

func (s *settings) logFlags(f *pflag.FlagSet) {
	f.DurationVar(&s.cluster.Timing.Snapshot, "snapshot-interval", s.cluster.Timing.Snapshot, "interval between checks whether the Raft log needs a snapshot and compaction")
	f.Uint64Var(&s.cluster.SnapshotThreshold, "snapshot-threshold", s.cluster.SnapshotThreshold, "number of Raft log entries that triggers a snapshot")
	f.Uint64Var(&s.cluster.TrailingLogs, "trailing-logs", s.cluster.TrailingLogs, "number of Raft log entries retained after a snapshot, for lagging followers")
	f.IntVar(&s.cluster.SnapshotsKept, "snapshots-kept", s.cluster.SnapshotsKept, "number of snapshots retained on disk")
	f.IntVar(&s.cluster.MaxBatch, "max-batch", s.cluster.MaxBatch, "maximum commands in one Raft log entry")
	f.IntVar(&s.cluster.MaxBatchBytes, "max-batch-bytes", s.cluster.MaxBatchBytes, "maximum size of the commands in one Raft log entry")
	f.IntVar(&s.cluster.MaxPending, "max-pending", s.cluster.MaxPending, "maximum commands queued for the Raft log")
	f.IntVar(&s.cluster.MaxForwards, "max-forwards", s.cluster.MaxForwards, "maximum forwarded requests in flight on the leader")
	f.IntVar(&s.store.RingBytes, "event-ring-bytes", s.store.RingBytes, "size of the watch event buffer")
}

func (s *settings) connectionFlags(f *pflag.FlagSet) {
	f.DurationVar(&s.CertificateTTL, "certificate-ttl", pki.DefaultTTL, "lifetime of certificates; they are renewed at half of it")
	f.DurationVar(&s.TokenTTL, "token-ttl", join.DefaultTokenTTL, "lifetime of join tokens; the token files are renewed at half of it")
	f.DurationVar(&s.StopTimeout, "stop-timeout", 15*time.Second, "timeout for a graceful shutdown")
	f.DurationVar(&s.port.HandshakeTimeout, "handshake-timeout", s.port.HandshakeTimeout, "timeout for a TLS handshake")
	f.IntVar(&s.port.MaxAnonymous, "max-connecting", s.port.MaxAnonymous, "maximum connections without a verified client certificate; capped at 25% of the available file descriptors, and by default at 4096 per GB of memory")
	for _, old := range []string{"max-handshakes", "peer-handshakes"} { // in files of earlier versions
		f.Int(old, 0, "no effect: --max-connecting limits handshakes")
		_ = f.MarkDeprecated(old, "it has no effect: --max-connecting limits handshakes") // it fails for flags that are not there
	}
	f.IntVar(&s.port.MaxClients, "max-clients", s.port.MaxClients, "maximum client and agent connections; capped by the available file descriptors, and by default at 4096 per GB of memory")
	f.IntVar(&s.port.MaxPerNode, "max-node-connections", s.port.MaxPerNode, "maximum connections from one node's agent")
}

func (s *settings) backupFlags(f *pflag.FlagSet) {
	b := &s.backups
	f.StringVar(&b.Dir, "backup-dir", "", "directory for scheduled backups, which the leader writes: each server's own, or a mount that all share; it must exist")
	f.DurationVar(&b.Interval, "backup-interval", b.Interval, "interval between backups to --backup-dir, in addition to those of sheepctl backup schedule; 0 disables them, and if given, bootstraps a cluster without that schedule")
	f.IntVar(&b.Keep, "backup-keep", b.Keep, "number of this cluster's scheduled backups retained in --backup-dir; older ones are removed after a new one is verified")
	f.StringVar(&b.PassphraseFile, "backup-passphrase-file", "", "file with the passphrase of scheduled backups: its first line that is not blank or a comment; read at each backup")
	f.BoolVar(&b.Plain, "backup-no-encryption", false, "write scheduled backups unencrypted; anyone who can read them gets the cluster's CA key and all Secrets")
}

func (s *settings) apiFlags(f *pflag.FlagSet) {
	a := &s.api
	f.Int64Var(&a.MaxRequestBytes, "max-request-bytes", a.MaxRequestBytes, "maximum size of a request body")
	f.IntVar(&a.DecoderBytes, "object-cache-bytes", a.DecoderBytes, "size of the cache of decoded objects")
	f.IntVar(&a.EncoderBytes, "json-cache-bytes", a.EncoderBytes, "size of the cache of encoded objects")
	f.DurationVar(&a.RequestTimeout, "request-timeout", a.RequestTimeout, "timeout for API requests, except watches and logs")
	f.DurationVar(&a.RevisionWait, "revision-wait", a.RevisionWait, "timeout for a read that waits for a resourceVersion that this server has not reached")
	f.DurationVar(&a.WatchMin, "watch-min", a.WatchMin, "minimum timeout of a watch without timeoutSeconds")
	f.DurationVar(&a.WatchMax, "watch-max", a.WatchMax, "maximum timeout of a watch without timeoutSeconds")
	f.DurationVar(&a.BookmarkInterval, "bookmark-interval", a.BookmarkInterval, "interval between watch bookmarks")
	f.DurationVar(&a.WatchWriteTimeout, "watch-write-timeout", a.WatchWriteTimeout, "write timeout for watch events; a slower client is disconnected")
	f.DurationVar(&a.StreamDialTimeout, "stream-timeout", a.StreamDialTimeout, "timeout for opening a stream to a node's agent, as for logs")
	f.Int64Var(&a.Write.MaxBufferedBytes, "max-buffered-bytes", a.Write.MaxBufferedBytes, "memory limit for the bodies above 64 KB of all writes in flight; the memory budget may allow less")
	f.Int64Var(&a.Write.MaxStateBytes, "max-state-bytes", 0, "storage quota: maximum memory for all objects of the cluster; writes that exceed it are rejected. A server needs about three times as much (default: 10% of the smallest voter's memory or cgroup limit)")
	f.DurationVar(&a.Write.DecisionTimeout, "decision-timeout", a.Write.DecisionTimeout, "timeout for processing one write on the leader")
	f.IntVar(&a.Write.MaxPlans, "max-plans", a.Write.MaxPlans, "maximum attempts for a write that conflicts with concurrent changes")
	f.Int32Var(&a.Write.Services.NodePortFirst, "node-port-first", a.Write.Services.NodePortFirst, "first port of the NodePort range")
	f.Int32Var(&a.Write.Services.NodePortLast, "node-port-last", a.Write.Services.NodePortLast, "last port of the NodePort range")
	s.mayBeZero = append(s.mayBeZero, "object-cache-bytes", "json-cache-bytes")
}

func (s *settings) auditFlags(f *pflag.FlagSet) {
	f.StringVar(&s.audit.File, "audit-log", "", "audit log file: records writes, Secret reads, access to pods and denied requests on this server, as JSON lines without bodies (default: none)")
	f.Int64Var(&s.audit.MaxBytes, "audit-log-bytes", s.audit.MaxBytes, "size at which the audit log is rotated")
	f.IntVar(&s.audit.Keep, "audit-log-keep", s.audit.Keep, "number of rotated audit log files retained, as FILE.1, FILE.2 and so on")
	s.mayBeZero = append(s.mayBeZero, "audit-log-keep")
}

func (s *settings) oidcFlags(f *pflag.FlagSet) {
	a := &s.api
	f.StringVar(&a.OIDC.IssuerURL, "oidc-issuer-url", "", "https:// URL of the OpenID Connect (OIDC) provider that authenticates users; all OIDC settings must be the same on all servers")
	f.StringVar(&a.OIDC.ClientID, "oidc-client-id", "", "OIDC client ID that tokens must have as their audience")
	f.StringVar(&a.OIDC.CAFile, "oidc-ca-file", "", "CA file for the OIDC provider's certificate (default: the system's CAs)")
	f.StringVar(&a.OIDC.UsernameClaim, "oidc-username-claim", "sub", "OIDC claim to use as the user name")
	f.StringVar(&a.OIDC.UsernamePrefix, "oidc-username-prefix", "", "prefix for OIDC user names, \"-\" for none (default: the issuer URL and #; none for the claim email)")
	f.StringVar(&a.OIDC.GroupsClaim, "oidc-groups-claim", "", "OIDC claim that lists the user's groups")
	f.StringVar(&a.OIDC.GroupsPrefix, "oidc-groups-prefix", "", "prefix for OIDC group names")
}

func (s *settings) controllerFlags(f *pflag.FlagSet) {
	c := &s.controllers
	f.DurationVar(&c.SchedulerPeriod, "scheduler-period", c.SchedulerPeriod, "reconcile interval of the scheduler")
	f.DurationVar(&c.ReplicationPeriod, "replication-period", c.ReplicationPeriod, "reconcile interval of the workload controllers")
	f.DurationVar(&c.AutoscalerPeriod, "autoscaler-period", c.AutoscalerPeriod, "reconcile interval of HorizontalPodAutoscalers")
	f.DurationVar(&c.ServicePeriod, "service-period", c.ServicePeriod, "reconcile interval of the service controller")
	f.DurationVar(&c.NodePeriod, "node-period", c.NodePeriod, "reconcile interval of the node controller")
	f.DurationVar(&c.GCPeriod, "gc-period", c.GCPeriod, "reconcile interval of the garbage collector")
	f.DurationVar(&c.NamespacePeriod, "namespace-period", c.NamespacePeriod, "reconcile interval of the namespace controller")
	f.DurationVar(&c.NodeMonitorGrace, "node-monitor-grace", c.NodeMonitorGrace, "time without a heartbeat after which a node is NotReady")
	f.DurationVar(&c.EvictionGrace, "eviction-grace", c.EvictionGrace, "time after which the pods of a NotReady node are evicted")
	f.BoolVar(&c.Rebalance, "rebalance", c.Rebalance, "move pods of Deployments, one at a time, to restore their spread over nodes and zones")
	f.DurationVar(&c.RebalanceDelay, "rebalance-delay", c.RebalanceDelay, "time for which a node must be stable before pods are rebalanced onto or off it")
	f.DurationVar(&c.LeasePeriod, "lease-period", c.LeasePeriod, "interval between batched renewals of node Leases")
	f.DurationVar(&c.EventTTL, "event-ttl", c.EventTTL, "how long events are kept")
	f.IntVar(&c.FinishedPods, "finished-pods", c.FinishedPods, "maximum terminated pods without a controller that are retained")
	f.Var(&ipPair[netip.Prefix]{&c.ClusterCIDR, &c.SecondaryClusterCIDR, netip.ParsePrefix}, "cluster-cidr",
		"CIDR for pod IPs, or one of each IP family for dual-stack; a cluster can gain the second, but not change the first. With an IPv6 --advertise, the default is "+setting.DefaultCIDR("cluster-cidr", true))
	f.IntVar(&c.NodeMask, "node-mask", c.NodeMask, "prefix length of each node's IPv4 pod CIDR")
	f.IntVar(&c.NodeMaskIPv6, "node-mask-ipv6", c.NodeMaskIPv6, "prefix length of each node's IPv6 pod CIDR")
	f.Var(&ipPair[netip.Prefix]{&c.ServiceCIDR, &c.SecondaryServiceCIDR, netip.ParsePrefix}, "service-cidr",
		"CIDR for the cluster IPs of Services, for each IP family of --cluster-cidr; it cannot change. For IPv6, the default is "+setting.DefaultCIDR("service-cidr", true))
	f.Var(&c.LoadBalancerRange, "load-balancer-range", "address pool in the local network for Services of type LoadBalancer: CIDRs and FIRST-LAST ranges")
	f.DurationVar(&c.HolderGrace, "holder-grace", c.HolderGrace, "time without a heartbeat after which a node's load balancer VIPs fail over; above the default, it also delays the early failover of VIPs")
	f.BoolVar(&c.DisableEarlyFailover, "disable-early-failover", false, "wait for --node-monitor-grace before endpoints avoid a machine that other nodes cannot reach, and create no early replacements")
	s.mayBeZero = append(s.mayBeZero, "eviction-grace", "finished-pods")
}

// isSet reports whether the setting was given at all.
func (s *settings) isSet(name string) bool { return s.set[name] != "" }

func (s *settings) isServer() bool { return s.Mode == modeServer || s.Mode == modeStandalone }
func (s *settings) isAgent() bool  { return s.Mode == modeAgent || s.Mode == modeStandalone }

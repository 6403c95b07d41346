package wire

// Annotations, labels and finalizers that more than one of the servers, agents and sheepctl use.
const (
	// AnnotationFence on a pod makes it run at most once at any time. Its value is how long the
	// pod keeps running when its node has no contact with a majority of the servers. Then it
	// stops by itself, and may be replaced.
	AnnotationFence = "shepherd.io/fence-after"

	// AnnotationFencedVolumes on a Node lists the volumes that only fenced pods use there, with
	// each pod's lease. The agent writes it together with status.volumesInUse. The controller
	// may detach these volumes from a lost node.
	AnnotationFencedVolumes = "shepherd.io/fenced-volumes"

	// AnnotationMountGrant on a PersistentVolume names the one node that may mount it, as
	// NODE/SERIAL. The controller sets it for a single-node volume that has no VolumeAttachment,
	// and agents wait for it.
	AnnotationMountGrant = "shepherd.io/mount-grant"

	// AnnotationRestoreEpoch on a Node is the restore epoch that an administrator has confirmed:
	// in it the agent may kill pods that the cluster does not know. On a VolumeAttachment it is
	// the epoch in which that was created.
	AnnotationRestoreEpoch = "shepherd.io/confirm-restore-epoch"

	// AnnotationRollback on a Node lets its agent accept one rollback of the servers' data for
	// each new value.
	AnnotationRollback = "shepherd.io/confirm-rollback"

	// AnnotationCheckpoint on a node's Lease is the counter of its agent's checkpoint.
	AnnotationCheckpoint = "shepherd.io/checkpoint"

	// AnnotationAcceptedCapacity on a Node is the limit up to which its agent's reports count, as
	// "cpu=4,memory=16Gi,pods=110". The server takes it from the first report; after that only
	// an administrator changes it.
	AnnotationAcceptedCapacity = "shepherd.io/accepted-capacity"

	// AnnotationReportedCapacity on a Node is what its agent last reported, if that is more than
	// the accepted capacity. It has the same form.
	AnnotationReportedCapacity = "shepherd.io/reported-capacity"

	// AnnotationNodeIP on a Node is the IP at which other machines reach it. Its agent writes it.
	// Unlike status.addresses, no cloud controller rewrites it. Read it with AddressesOf.
	AnnotationNodeIP = "shepherd.io/node-ip"

	// AnnotationSecondaryNodeIP is like AnnotationNodeIP, for the node's IP of the other family.
	AnnotationSecondaryNodeIP = "shepherd.io/secondary-node-ip"

	// AnnotationClusterCIDR on the ServiceCIDR lists the CIDRs for pod IPs,
	// separated by commas, in the order of spec.cidrs. The leader writes it.
	AnnotationClusterCIDR = "shepherd.io/cluster-cidr"

	// AnnotationTunnel on a Node says how its pods are reached from other networks, as
	// "network=10.0.0.0/24,port=9877,key=..."; without a key they are not. Its agent writes it
	// when the cluster has a node on another network, or with a public address.
	AnnotationTunnel = "shepherd.io/wireguard"

	// AnnotationAwaitedClients on a Node that is Lost or sends no heartbeats is a JSON array with the IPs of its pods
	// that the cluster has not given up. The leader writes it. Other nodes keep the connections from these IPs.
	AnnotationAwaitedClients = "shepherd.io/awaited-clients"

	// AnnotationVIPOwner on a Service names the node that owns its load balancer's addresses.
	// The leader writes it, and it stays when a client leaves it out.
	AnnotationVIPOwner = "shepherd.io/address-holder"

	// AnnotationIssuer on an Ingress or Gateway asks for certificates for its TLS hosts, in its
	// Secrets. The value is IssuerACME or IssuerPrivate.
	AnnotationIssuer = "shepherd.io/issuer"

	// AnnotationIssued on a TLS Secret is a digest of what the cluster wrote there. The cluster
	// replaces the content only while the digest matches.
	AnnotationIssued = "shepherd.io/issued"

	// AnnotationMove on a pod says that another pod takes its place; the value is a resource.Move.
	// When such a pod is deleted, its agent lets it leave its Services before it stops it.
	AnnotationMove = "shepherd.io/move"

	// AnnotationRebalance on a Deployment or pod is "false" to keep pods where they are, or "true" to
	// copy and move them although they have emptyDir or hostPath volumes. See resource.Ties.
	AnnotationRebalance = "shepherd.io/rebalance"

	// AnnotationAutoRollback "true" on a Deployment returns it to its last good revision when a
	// rollout misses the progress deadline.
	AnnotationAutoRollback = "shepherd.io/auto-rollback"

	// AnnotationLastGood marks the ReplicaSet of that revision. The controller writes it.
	AnnotationLastGood = "shepherd.io/last-good-revision"

	// AnnotationFailedTemplate on that ReplicaSet is the hash of the template that was last rolled
	// back to it, followed by ",held" while the Deployment has that template but must not run it.
	AnnotationFailedTemplate = "shepherd.io/failed-template"

	// AnnotationKeptNames on an EndpointSlice lists, with commas, the addresses of the endpoints that an early
	// failover has withdrawn, and whose hostnames still resolve. The controller writes it.
	AnnotationKeptNames = "shepherd.io/kept-names"

	// AnnotationFailedRun on a CronJob is "JOB: REASON" for its latest run that has failed, until a run
	// succeeds. The controller writes it, because a TTL or a history limit may remove the Job.
	AnnotationFailedRun = "shepherd.io/failed-run"

	// LabelServedBy marks a Service without endpoints that every node serves by itself at its
	// cluster IP, such as the cluster's DNS.
	LabelServedBy = "shepherd.io/served-by"

	// FinalizerLocalData keeps a local PersistentVolume until its node's agent has removed the data.
	FinalizerLocalData = "shepherd.io/local-data"
)

// Keys of the built-in ingress proxy.
const (
	// AnnotationIngressNode on a Node makes it an ingress node, and says what its agent watches:
	// IngressOnly or IngressWithGateways. The leader writes it, and an agent cannot.
	AnnotationIngressNode = "shepherd.io/ingress-node"

	// LabelIngress marks the ConfigMaps in IngressNamespace that ingress nodes read.
	LabelIngress = "shepherd.io/ingress"

	// AnnotationHandWritten marks an EndpointSlice that a client wrote under the name of the
	// endpoints controller. The proxy uses only its verified addresses.
	AnnotationHandWritten = "shepherd.io/hand-written"

	// AnnotationHTTPSRedirect "false" on an Ingress serves its TLS hosts by plain HTTP too.
	AnnotationHTTPSRedirect = "shepherd.io/https-redirect"

	// Limits on an Ingress, or as defaults on the built-in IngressClass.
	AnnotationMaxBodySize     = "shepherd.io/max-body-size"
	AnnotationResponseTimeout = "shepherd.io/response-timeout"

	// Settings of the proxy, on the built-in IngressClass.
	AnnotationTrustedProxies       = "shepherd.io/trusted-proxies"
	AnnotationProxyProtocolFrom    = "shepherd.io/proxy-protocol-from"
	AnnotationExternalBackends     = "shepherd.io/external-backends"
	AnnotationGatewayPorts         = "shepherd.io/gateway-ports"
	AnnotationAccessLog            = "shepherd.io/access-log"
	AnnotationMaxHeaderSize        = "shepherd.io/max-header-size"
	AnnotationHeaderTimeout        = "shepherd.io/header-timeout"
	AnnotationStallTimeout         = "shepherd.io/stall-timeout"
	AnnotationConnectionsPerClient = "shepherd.io/connections-per-client"
	AnnotationRequestsPerClient    = "shepherd.io/requests-per-client"
)

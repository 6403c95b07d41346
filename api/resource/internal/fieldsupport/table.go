package fieldsupport

import (
	"reflect"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
)

const (
	noWindows          = "all nodes run Linux"
	noSELinux          = "SELinux labels are not set; seccomp and capabilities confine the container"
	noVolume           = "this volume type is not supported; supported: persistentVolumeClaim, ephemeral, csi, nfs, image, hostPath, emptyDir, configMap, secret, downwardAPI and projected"
	noPersistentVolume = "this volume type is not supported; supported: csi, local, hostPath and nfs"
	noMetric           = "only cpu and memory are measured"
	noQueues           = "each client has one queue, limited by its requests in flight"
	noHostCgroups      = "the host's cgroup namespace is not supported as a setting; a privileged container has it"
	noPodGroups        = "pod groups are not supported"
	otherIngress       = "read by other ingress controllers; the built-in proxy serves no route that depends on it"
)

// workloadScheduling has the rules of spec.scheduling, in each kind that has that field.
var workloadScheduling = []rule{
	supported("schedulingPolicy"),
	rejected("schedulingConstraints disruptionMode resourceClaims", noPodGroups),
}

// effects classifies every field of a spec, and of kinds without one; a test walks the types and fails
// for a missing field. A field whose support depends on other fields is supported here, and rejected
// by the validation of its kind.
var effects = map[reflect.Type][]rule{
	// Pods.
	reflect.TypeFor[corev1.PodSpec](): {
		supported("volumes initContainers containers restartPolicy terminationGracePeriodSeconds activeDeadlineSeconds dnsPolicy dnsConfig"),
		supported("nodeSelector nodeName affinity tolerations topologySpreadConstraints schedulerName schedulingGates overhead"),
		supported("priorityClassName priority preemptionPolicy runtimeClassName"),
		supported("hostNetwork hostPID hostIPC shareProcessNamespace securityContext hostname hostnameOverride setHostnameAsFQDN subdomain hostAliases readinessGates os"),
		supported("serviceAccountName automountServiceAccountToken imagePullSecrets enableServiceLinks ephemeralContainers"),
		noOp("serviceAccount", "deprecated alias of serviceAccountName"),
		supported("hostUsers"),
		supported("resources"),
		rejected("resourceClaims", "ResourceClaims are not supported"),
		rejected("schedulingGroup", noPodGroups),
		rejected("evictionResponders", "eviction responders are not supported"),
		noOp("podNetwork", "every pod without hostNetwork is on the pod network").only("Default"),
		rejected("podNetwork", "pods without a network are not supported; isolate the pod with a NetworkPolicy").only("Isolated"),
	},
	reflect.TypeFor[corev1.PodOS]():                {rejected("name", noWindows).only("windows"), supported("name")},
	reflect.TypeFor[corev1.HostAlias]():            {supported("ip hostnames")},
	reflect.TypeFor[corev1.PodDNSConfig]():         {supported("nameservers searches options")},
	reflect.TypeFor[corev1.PodDNSConfigOption]():   {supported("name value")},
	reflect.TypeFor[corev1.PodReadinessGate]():     {supported("conditionType")},
	reflect.TypeFor[corev1.PodSchedulingGate]():    {supported("name")},
	reflect.TypeFor[corev1.LocalObjectReference](): {supported("name")},

	// Scheduling.
	reflect.TypeFor[corev1.Toleration](): {
		supported("key operator value effect tolerationSeconds"),
		rejected("operator", "numeric comparisons are not supported; use Equal or Exists").only("Lt", "Gt"),
	},
	reflect.TypeFor[corev1.Affinity]():                {supported("nodeAffinity podAffinity podAntiAffinity")},
	reflect.TypeFor[corev1.NodeAffinity]():            {supported("requiredDuringSchedulingIgnoredDuringExecution preferredDuringSchedulingIgnoredDuringExecution")},
	reflect.TypeFor[corev1.NodeSelector]():            {supported("nodeSelectorTerms")},
	reflect.TypeFor[corev1.NodeSelectorTerm]():        {supported("matchExpressions matchFields")},
	reflect.TypeFor[corev1.NodeSelectorRequirement](): {supported("key operator values")},
	reflect.TypeFor[corev1.PreferredSchedulingTerm](): {supported("weight preference")},
	reflect.TypeFor[corev1.PodAffinity]():             {supported("requiredDuringSchedulingIgnoredDuringExecution preferredDuringSchedulingIgnoredDuringExecution")},
	reflect.TypeFor[corev1.PodAntiAffinity]():         {supported("requiredDuringSchedulingIgnoredDuringExecution preferredDuringSchedulingIgnoredDuringExecution")},
	reflect.TypeFor[corev1.PodAffinityTerm]():         {supported("labelSelector namespaces topologyKey namespaceSelector matchLabelKeys mismatchLabelKeys")},
	reflect.TypeFor[corev1.WeightedPodAffinityTerm](): {supported("weight podAffinityTerm")},
	reflect.TypeFor[corev1.TopologySpreadConstraint](): {
		supported("maxSkew topologyKey whenUnsatisfiable labelSelector minDomains nodeAffinityPolicy nodeTaintsPolicy matchLabelKeys"),
	},

	// Containers.
	reflect.TypeFor[corev1.Container](): {
		supported("name image imagePullPolicy command args workingDir env envFrom ports resources volumeMounts restartPolicy"),
		supported("livenessProbe readinessProbe startupProbe lifecycle terminationMessagePath terminationMessagePolicy securityContext tty stdin stdinOnce"),
		supported("resizePolicy"),
		supported("volumeDevices"),
		supported("restartPolicyRules"),
		supported("hostCgroupNamespace"), recent("hostCgroupNamespace"),
		rejected("hostCgroupNamespace", noHostCgroups).only("true"),
	},
	reflect.TypeFor[corev1.ContainerRestartRule](): {
		supported("action exitCodes"),
		recent("action").only("RestartAllContainers"),
	},
	reflect.TypeFor[corev1.ContainerRestartRuleOnExitCodes](): {supported("operator values")},
	reflect.TypeFor[corev1.EphemeralContainer](): {
		supported("name image imagePullPolicy command args workingDir env envFrom volumeMounts targetContainerName"),
		supported("terminationMessagePath terminationMessagePolicy securityContext tty stdin stdinOnce"),
		rejected("ports resources resizePolicy livenessProbe readinessProbe startupProbe lifecycle", "cannot be set for an ephemeral container"),
		rejected("restartPolicy restartPolicyRules", "an ephemeral container is never restarted"),
		supported("hostCgroupNamespace"), recent("hostCgroupNamespace"),
		rejected("hostCgroupNamespace", noHostCgroups).only("true"),
		supported("volumeDevices"),
	},
	reflect.TypeFor[corev1.ContainerPort](): {supported("name containerPort protocol hostPort hostIP")},
	reflect.TypeFor[corev1.EnvVar]():        {supported("name value valueFrom")},
	reflect.TypeFor[corev1.EnvVarSource](): {
		supported("fieldRef resourceFieldRef configMapKeyRef secretKeyRef fileKeyRef"),
	},
	reflect.TypeFor[corev1.FileKeySelector]():       {supported("volumeName path key optional")},
	reflect.TypeFor[corev1.ConfigMapKeySelector]():  {supported("name key optional")},
	reflect.TypeFor[corev1.SecretKeySelector]():     {supported("name key optional")},
	reflect.TypeFor[corev1.ObjectFieldSelector]():   {supported("apiVersion fieldPath")},
	reflect.TypeFor[corev1.ResourceFieldSelector](): {supported("containerName resource divisor")},
	reflect.TypeFor[corev1.EnvFromSource]():         {supported("prefix configMapRef secretRef")},
	reflect.TypeFor[corev1.ConfigMapEnvSource]():    {supported("name optional")},
	reflect.TypeFor[corev1.SecretEnvSource]():       {supported("name optional")},
	reflect.TypeFor[corev1.ContainerResizePolicy](): {supported("resourceName restartPolicy")},
	reflect.TypeFor[corev1.ResourceRequirements](): {
		supported("limits requests"),
		rejected("claims", "ResourceClaims are not supported"),
	},
	reflect.TypeFor[corev1.VolumeMount](): {
		supported("name mountPath readOnly subPath subPathExpr"),
		noOp("recursiveReadOnly", "readOnly is always recursive, except for mounts that propagate later"),
		supported("mountPropagation"),
		supported("bindMountOptions"), recent("bindMountOptions"),
	},
	reflect.TypeFor[corev1.Probe](): {
		supported("exec httpGet tcpSocket grpc initialDelaySeconds timeoutSeconds periodSeconds successThreshold failureThreshold terminationGracePeriodSeconds"),
	},
	reflect.TypeFor[corev1.Lifecycle]():        {supported("postStart preStop stopSignal")},
	reflect.TypeFor[corev1.LifecycleHandler](): {supported("exec httpGet tcpSocket sleep")},
	reflect.TypeFor[corev1.ExecAction]():       {supported("command")},
	reflect.TypeFor[corev1.HTTPGetAction]():    {supported("path port host scheme httpHeaders protocol")},
	reflect.TypeFor[corev1.HTTPHeader]():       {supported("name value")},
	reflect.TypeFor[corev1.TCPSocketAction]():  {supported("port host")},
	reflect.TypeFor[corev1.GRPCAction]():       {supported("port service mode")},
	reflect.TypeFor[corev1.SleepAction]():      {supported("seconds")},

	// Security contexts.
	reflect.TypeFor[corev1.PodSecurityContext](): {
		supported("runAsUser runAsGroup runAsNonRoot supplementalGroups fsGroup sysctls seccompProfile"),
		supported("seLinuxOptions windowsOptions appArmorProfile"),
		supported("fsGroupChangePolicy"),
		noOp("seLinuxChangePolicy", "only used with seLinuxOptions"),
		supported("supplementalGroupsPolicy"),
	},
	reflect.TypeFor[corev1.SecurityContext](): {
		supported("capabilities privileged runAsUser runAsGroup runAsNonRoot readOnlyRootFilesystem allowPrivilegeEscalation procMount seccompProfile"),
		supported("seLinuxOptions windowsOptions appArmorProfile cgroupOptions"),
	},
	reflect.TypeFor[corev1.CgroupOptions](): {
		noOp("mountMode", "only a privileged container can write to its cgroups").only("ReadOnly"),
		rejected("mountMode", "writable cgroups are not supported as a setting; a privileged container has them").only("ReadWrite"),
	},
	reflect.TypeFor[corev1.SeccompProfile](): {
		supported("type localhostProfile"),
		rejected("oci", "profiles from a registry are not supported; use the type Localhost"),
		rejected("type", "profiles from a registry are not supported; use the type Localhost").only("OCI"),
	},
	reflect.TypeFor[corev1.Capabilities]():    {supported("add drop")},
	reflect.TypeFor[corev1.Sysctl]():          {supported("name value")},
	reflect.TypeFor[corev1.AppArmorProfile](): {supported("type localhostProfile")},

	reflect.TypeFor[corev1.SELinuxOptions](): {ignored("user role type level", noSELinux)},
	reflect.TypeFor[corev1.WindowsSecurityContextOptions](): {
		rejected("gmsaCredentialSpecName gmsaCredentialSpec runAsUserName", noWindows),
		rejected("hostProcess", noWindows).except("false"),
	},

	// Volumes.
	reflect.TypeFor[corev1.Volume](): {
		supported("name hostPath emptyDir configMap secret downwardAPI projected persistentVolumeClaim ephemeral csi nfs image"),
		rejected("iscsi fc gitRepo flexVolume cephfs rbd glusterfs cinder flocker quobyte scaleIO storageos portworxVolume", noVolume),
		rejected("gcePersistentDisk awsElasticBlockStore azureFile azureDisk vsphereVolume photonPersistentDisk", noVolume),
	},
	reflect.TypeFor[corev1.ImageVolumeSource]():    {supported("reference pullPolicy")},
	reflect.TypeFor[corev1.HostPathVolumeSource](): {supported("path type")},
	reflect.TypeFor[corev1.EmptyDirVolumeSource](): {
		supported("medium sizeLimit mode"), recent("mode"),
	},
	reflect.TypeFor[corev1.NFSVolumeSource]():                   {supported("server path readOnly")},
	reflect.TypeFor[corev1.PersistentVolumeClaimVolumeSource](): {supported("claimName readOnly")},
	reflect.TypeFor[corev1.EphemeralVolumeSource]():             {supported("volumeClaimTemplate")},
	reflect.TypeFor[corev1.PersistentVolumeClaimTemplate]():     {supported("metadata spec")},
	reflect.TypeFor[corev1.PersistentVolumeClaimSpec](): {
		supported("accessModes selector resources volumeName storageClassName volumeMode"),
		supported("dataSource dataSourceRef volumeAttributesClassName"),
	},
	reflect.TypeFor[corev1.VolumeResourceRequirements](): {supported("requests"), ignored("limits", "requests determine the volume size")},
	reflect.TypeFor[corev1.PersistentVolumeSpec](): {
		supported("capacity accessModes claimRef persistentVolumeReclaimPolicy storageClassName mountOptions volumeMode nodeAffinity"),
		supported("csi local hostPath nfs volumeAttributesClassName"),
		rejected("persistentVolumeReclaimPolicy", "deprecated in Kubernetes; use Retain or Delete").only("Recycle"),
		rejected("iscsi fc flexVolume cephfs rbd glusterfs cinder flocker quobyte scaleIO storageos portworxVolume", noPersistentVolume),
		rejected("gcePersistentDisk awsElasticBlockStore azureFile azureDisk vsphereVolume photonPersistentDisk", noPersistentVolume),
	},
	reflect.TypeFor[corev1.LocalVolumeSource]():  {supported("path"), rejected("fsType", "local devices are not formatted or mounted; name a directory, or use volumeMode: Block")},
	reflect.TypeFor[corev1.VolumeNodeAffinity](): {supported("required")},
	reflect.TypeFor[corev1.ObjectReference](): {
		supported("kind namespace name uid apiVersion"),
		noOp("resourceVersion fieldPath", "the UID identifies the object"),
	},
	reflect.TypeFor[corev1.ConfigMapVolumeSource]():   {supported("name items defaultMode optional defaultUser"), recent("defaultUser")},
	reflect.TypeFor[corev1.SecretVolumeSource]():      {supported("secretName items defaultMode optional defaultUser"), recent("defaultUser")},
	reflect.TypeFor[corev1.DownwardAPIVolumeSource](): {supported("items defaultMode defaultUser"), recent("defaultUser")},
	reflect.TypeFor[corev1.ProjectedVolumeSource]():   {supported("sources defaultMode defaultUser"), recent("defaultUser")},
	reflect.TypeFor[corev1.KeyToPath]():               {supported("key path mode user"), recent("user")},
	reflect.TypeFor[corev1.DownwardAPIVolumeFile]():   {supported("path fieldRef resourceFieldRef mode user"), recent("user")},
	reflect.TypeFor[corev1.VolumeProjection](): {
		supported("secret configMap downwardAPI serviceAccountToken"),
		rejected("clusterTrustBundle podCertificate", "pod certificates and trust bundles are not supported; use a Secret"),
	},
	reflect.TypeFor[corev1.SecretProjection]():              {supported("name items optional")},
	reflect.TypeFor[corev1.ConfigMapProjection]():           {supported("name items optional")},
	reflect.TypeFor[corev1.DownwardAPIProjection]():         {supported("items")},
	reflect.TypeFor[corev1.ServiceAccountTokenProjection](): {supported("audience expirationSeconds path user"), recent("user")},

	// CSI.
	reflect.TypeFor[corev1.CSIVolumeSource](): {supported("driver readOnly fsType volumeAttributes nodePublishSecretRef")},
	reflect.TypeFor[corev1.CSIPersistentVolumeSource](): {
		supported("driver volumeHandle readOnly fsType volumeAttributes nodeStageSecretRef nodePublishSecretRef nodeExpandSecretRef"),
		noOp("controllerPublishSecretRef controllerExpandSecretRef", "read by the driver's sidecars"),
	},
	reflect.TypeFor[corev1.SecretReference]():           {supported("name namespace")},
	reflect.TypeFor[corev1.TypedLocalObjectReference](): {supported("apiGroup kind name")},
	reflect.TypeFor[corev1.TypedObjectReference](): {
		supported("apiGroup kind name"),
		rejected("namespace", "a data source in another namespace is not supported"),
	},
	reflect.TypeFor[storagev1.CSIDriverSpec](): {
		supported("attachRequired podInfoOnMount volumeLifecycleModes storageCapacity fsGroupPolicy tokenRequests requiresRepublish"),
		supported("nodeAllocatableUpdatePeriodSeconds serviceAccountTokenInSecrets preventPodSchedulingIfMissing"),
		noOp("seLinuxMount", "only used with seLinuxOptions"),
	},
	reflect.TypeFor[storagev1.TokenRequest]():         {supported("audience expirationSeconds")},
	reflect.TypeFor[storagev1.CSINodeSpec]():          {supported("drivers"), rejected("driverRegistrations", "registration by a controller is not supported; the agent registers each driver in drivers")},
	reflect.TypeFor[storagev1.CSINodeDriver]():        {supported("name nodeID topologyKeys allocatable")},
	reflect.TypeFor[storagev1.VolumeNodeResources]():  {supported("count")},
	reflect.TypeFor[storagev1.VolumeAttachmentSpec](): {supported("attacher source nodeName")},
	reflect.TypeFor[storagev1.VolumeAttachmentSource](): {
		supported("persistentVolumeName"),
		rejected("inlineVolumeSpec", "in-tree volume types are not migrated to CSI; use persistentVolumeName"),
	},
	reflect.TypeFor[storagev1.CSIStorageCapacity]():    {supported("nodeTopology storageClassName capacity maximumVolumeSize")},
	reflect.TypeFor[storagev1.VolumeAttributesClass](): {noOp("driverName parameters", "read by the driver's sidecars")},
	reflect.TypeFor[corev1.VolumeDevice]():             {supported("name devicePath")},

	// Workloads.
	reflect.TypeFor[appsv1.DeploymentSpec](): {
		supported("replicas selector template strategy minReadySeconds revisionHistoryLimit paused progressDeadlineSeconds"),
		supported("scheduling"),
	},
	reflect.TypeFor[appsv1.DeploymentSchedulingConfiguration](): workloadScheduling,
	reflect.TypeFor[batchv1.JobSchedulingConfiguration]():       workloadScheduling,
	reflect.TypeFor[schedulingv1.WorkloadPodGroupSchedulingPolicy](): {
		noOp("basic", "pods are always scheduled one by one"),
		rejected("gang", noPodGroups),
	},
	reflect.TypeFor[appsv1.DeploymentStrategy]():      {supported("type rollingUpdate")},
	reflect.TypeFor[appsv1.RollingUpdateDeployment](): {supported("maxUnavailable maxSurge")},
	reflect.TypeFor[appsv1.ReplicaSetSpec]():          {supported("replicas selector template minReadySeconds")},
	reflect.TypeFor[corev1.PodTemplateSpec]():         {supported("metadata spec")},

	reflect.TypeFor[batchv1.JobSpec](): {
		supported("parallelism completions completionMode activeDeadlineSeconds backoffLimit backoffLimitPerIndex maxFailedIndexes"),
		supported("podFailurePolicy successPolicy podReplacementPolicy selector manualSelector template ttlSecondsAfterFinished suspend managedBy"),
		supported("scheduling"),
	},
	reflect.TypeFor[batchv1.PodFailurePolicy]():                       {supported("rules")},
	reflect.TypeFor[batchv1.PodFailurePolicyRule]():                   {supported("name action onExitCodes onPodConditions")},
	reflect.TypeFor[batchv1.PodFailurePolicyOnExitCodesRequirement](): {supported("containerName operator values")},
	reflect.TypeFor[batchv1.PodFailurePolicyOnPodConditionsPattern](): {supported("type status")},
	reflect.TypeFor[batchv1.SuccessPolicy]():                          {supported("rules")},
	reflect.TypeFor[batchv1.SuccessPolicyRule]():                      {supported("succeededIndexes succeededCount")},
	reflect.TypeFor[batchv1.CronJobSpec](): {
		supported("schedule timeZone startingDeadlineSeconds concurrencyPolicy suspend jobTemplate successfulJobsHistoryLimit failedJobsHistoryLimit"),
	},
	reflect.TypeFor[batchv1.JobTemplateSpec]():          {supported("metadata spec")},
	reflect.TypeFor[corev1.ReplicationControllerSpec](): {supported("replicas selector template minReadySeconds")},
	reflect.TypeFor[appsv1.DaemonSetSpec]():             {supported("selector template updateStrategy minReadySeconds revisionHistoryLimit")},
	reflect.TypeFor[appsv1.DaemonSetUpdateStrategy]():   {supported("type rollingUpdate")},
	reflect.TypeFor[appsv1.RollingUpdateDaemonSet]():    {supported("maxUnavailable maxSurge")},
	reflect.TypeFor[appsv1.StatefulSetSpec](): {
		supported("replicas selector template volumeClaimTemplates serviceName podManagementPolicy updateStrategy"),
		supported("revisionHistoryLimit minReadySeconds persistentVolumeClaimRetentionPolicy ordinals"),
	},
	reflect.TypeFor[appsv1.StatefulSetUpdateStrategy]():                       {supported("type rollingUpdate"), recent("type").only("Recreate")},
	reflect.TypeFor[appsv1.RollingUpdateStatefulSetStrategy]():                {supported("partition maxUnavailable")},
	reflect.TypeFor[appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy](): {supported("whenDeleted whenScaled")},
	reflect.TypeFor[appsv1.StatefulSetOrdinals]():                             {supported("start")},
	reflect.TypeFor[corev1.PersistentVolumeClaim](): {
		supported("metadata"),
		noOp("spec", "in a claim template, it takes effect in the claims"),
		noOp("kind apiVersion status", "unused in a claim template"),
	},
	reflect.TypeFor[policyv1.PodDisruptionBudgetSpec](): {supported("minAvailable maxUnavailable selector unhealthyPodEvictionPolicy")},

	// Autoscaling.
	reflect.TypeFor[autoscalingv2.HorizontalPodAutoscalerSpec]():     {supported("scaleTargetRef minReplicas maxReplicas metrics behavior")},
	reflect.TypeFor[autoscalingv2.CrossVersionObjectReference]():     {supported("kind name apiVersion")},
	reflect.TypeFor[autoscalingv2.MetricSpec]():                      {supported("type resource containerResource pods object external")},
	reflect.TypeFor[autoscalingv2.PodsMetricSource]():                {supported("metric target")},
	reflect.TypeFor[autoscalingv2.ObjectMetricSource]():              {supported("describedObject metric target")},
	reflect.TypeFor[autoscalingv2.ExternalMetricSource]():            {supported("metric target")},
	reflect.TypeFor[autoscalingv2.MetricIdentifier]():                {supported("name selector")},
	reflect.TypeFor[autoscalingv2.ResourceMetricSource]():            {supported("name target"), ignored("name", noMetric).except("cpu", "memory")},
	reflect.TypeFor[autoscalingv2.ContainerResourceMetricSource]():   {supported("name target container"), ignored("name", noMetric).except("cpu", "memory")},
	reflect.TypeFor[autoscalingv2.MetricTarget]():                    {supported("type value averageUtilization averageValue")},
	reflect.TypeFor[autoscalingv2.HorizontalPodAutoscalerBehavior](): {supported("scaleUp scaleDown")},
	reflect.TypeFor[autoscalingv2.HPAScalingRules]():                 {supported("stabilizationWindowSeconds selectPolicy policies tolerance")},
	reflect.TypeFor[autoscalingv2.HPAScalingPolicy]():                {supported("type value periodSeconds")},

	// Aggregation and flow control.
	reflect.TypeFor[apiregistrationv1.APIServiceSpec]():                  {supported("service group version insecureSkipTLSVerify caBundle groupPriorityMinimum versionPriority")},
	reflect.TypeFor[apiregistrationv1.ServiceReference]():                {supported("namespace name port")},
	reflect.TypeFor[flowcontrolv1.FlowSchemaSpec]():                      {supported("priorityLevelConfiguration matchingPrecedence distinguisherMethod rules")},
	reflect.TypeFor[flowcontrolv1.PriorityLevelConfigurationReference](): {supported("name")},
	reflect.TypeFor[flowcontrolv1.FlowDistinguisherMethod]():             {supported("type")},
	reflect.TypeFor[flowcontrolv1.PolicyRulesWithSubjects]():             {supported("subjects resourceRules nonResourceRules")},
	reflect.TypeFor[flowcontrolv1.Subject]():                             {supported("kind user group serviceAccount")},
	reflect.TypeFor[flowcontrolv1.UserSubject]():                         {supported("name")},
	reflect.TypeFor[flowcontrolv1.GroupSubject]():                        {supported("name")},
	reflect.TypeFor[flowcontrolv1.ServiceAccountSubject]():               {supported("namespace name")},
	reflect.TypeFor[flowcontrolv1.ResourcePolicyRule]():                  {supported("verbs apiGroups resources clusterScope namespaces")},
	reflect.TypeFor[flowcontrolv1.NonResourcePolicyRule]():               {supported("verbs nonResourceURLs")},
	reflect.TypeFor[flowcontrolv1.PriorityLevelConfigurationSpec]():      {supported("type limited"), ignored("exempt", "no concurrency is reserved for a level")},
	reflect.TypeFor[flowcontrolv1.LimitedPriorityLevelConfiguration](): {
		supported("nominalConcurrencyShares limitResponse"),
		ignored("lendablePercent", "an idle flow lends all of its capacity").except("0", "100"),
		ignored("borrowingLimitPercent", "a flow may use all idle capacity"),
	},
	reflect.TypeFor[flowcontrolv1.LimitResponse](): {supported("type queuing"), ignored("type", "requests queue until their timeout").only("Reject")},
	reflect.TypeFor[flowcontrolv1.QueuingConfiguration](): {
		ignored("queues", noQueues).except("64"), ignored("handSize", noQueues).except("8"), ignored("queueLengthLimit", noQueues).except("50"),
	},

	// LimitRanges and ResourceQuotas.
	reflect.TypeFor[corev1.LimitRangeSpec]():                    {supported("limits")},
	reflect.TypeFor[corev1.ResourceQuotaSpec]():                 {supported("hard scopes scopeSelector")},
	reflect.TypeFor[corev1.ScopeSelector]():                     {supported("matchExpressions")},
	reflect.TypeFor[corev1.ScopedResourceSelectorRequirement](): {supported("scopeName operator values")},
	reflect.TypeFor[corev1.LimitRangeItem]():                    {supported("type min max default defaultRequest maxLimitRequestRatio")},

	// Services.
	reflect.TypeFor[corev1.ServiceSpec](): {
		supported("type selector ports clusterIP clusterIPs ipFamilies ipFamilyPolicy publishNotReadyAddresses externalName"),
		supported("sessionAffinity sessionAffinityConfig internalTrafficPolicy externalTrafficPolicy healthCheckNodePort"),
		supported("allocateLoadBalancerNodePorts loadBalancerIP loadBalancerClass loadBalancerSourceRanges"),
		supported("trafficDistribution"),
		ignored("externalIPs", "only nodes whose agent runs with --external-ips route external IPs to the pods"),
	},
	reflect.TypeFor[corev1.SessionAffinityConfig](): {supported("clientIP")},
	reflect.TypeFor[corev1.ClientIPConfig]():        {supported("timeoutSeconds")},
	reflect.TypeFor[corev1.ServicePort]():           {supported("name protocol appProtocol port targetPort nodePort")},

	reflect.TypeFor[networkingv1.NetworkPolicySpec]():        {supported("podSelector ingress egress policyTypes")},
	reflect.TypeFor[networkingv1.NetworkPolicyIngressRule](): {supported("ports from")},
	reflect.TypeFor[networkingv1.NetworkPolicyEgressRule]():  {supported("ports to")},
	reflect.TypeFor[networkingv1.NetworkPolicyPort]():        {supported("protocol port endPort")},
	reflect.TypeFor[networkingv1.NetworkPolicyPeer]():        {supported("podSelector namespaceSelector ipBlock")},
	reflect.TypeFor[networkingv1.IPBlock]():                  {supported("cidr except")},
	reflect.TypeFor[networkingv1.IPAddressSpec]():            {noOp("parentRef", "informational")},

	reflect.TypeFor[networkingv1.IngressSpec]():           {supported("ingressClassName defaultBackend rules tls")},
	reflect.TypeFor[networkingv1.IngressTLS]():            {supported("hosts secretName")},
	reflect.TypeFor[networkingv1.IngressRule]():           {supported("host http")},
	reflect.TypeFor[networkingv1.HTTPIngressRuleValue]():  {supported("paths")},
	reflect.TypeFor[networkingv1.HTTPIngressPath]():       {supported("path pathType backend")},
	reflect.TypeFor[networkingv1.IngressBackend]():        {supported("service"), noOp("resource", otherIngress)},
	reflect.TypeFor[networkingv1.IngressServiceBackend](): {supported("name port")},
	reflect.TypeFor[networkingv1.ServiceBackendPort]():    {supported("name number")},
	reflect.TypeFor[networkingv1.IngressClassSpec]():      {supported("controller"), noOp("parameters", otherIngress)},

	reflect.TypeFor[certificatesv1.CertificateSigningRequestSpec](): {
		supported("request signerName expirationSeconds usages"),
		supported("username uid groups extra"), // set by the server, from the requester
	},

	// What the cluster itself writes.
	reflect.TypeFor[networkingv1.ServiceCIDRSpec](): {supported("cidrs")},
	reflect.TypeFor[corev1.NamespaceSpec]():         {supported("finalizers")},
	reflect.TypeFor[coordinationv1.LeaseSpec]():     {supported("holderIdentity leaseDurationSeconds acquireTime renewTime leaseTransitions strategy preferredHolder")},
	reflect.TypeFor[corev1.NodeSpec](): {
		supported("podCIDR podCIDRs unschedulable taints"),
		noOp("providerID", "informational"),
		noOp("externalID configSource", "deprecated in Kubernetes"),
		rejected("podPreemptionPolicy", "per-node preemption policies are not supported"),
	},
	reflect.TypeFor[corev1.Taint](): {supported("key value effect timeAdded")},

	// Kinds without a spec.
	reflect.TypeFor[corev1.ConfigMap]():                        {supported("data binaryData immutable")},
	reflect.TypeFor[corev1.Secret]():                           {supported("data stringData type immutable")},
	reflect.TypeFor[corev1.PodTemplate]():                      {supported("template")},
	reflect.TypeFor[appsv1.ControllerRevision]():               {supported("data revision")},
	reflect.TypeFor[corev1.TopologySelectorTerm]():             {supported("matchLabelExpressions")},
	reflect.TypeFor[corev1.TopologySelectorLabelRequirement](): {supported("key values")},
	reflect.TypeFor[storagev1.StorageClass](): {
		supported("provisioner reclaimPolicy volumeBindingMode allowedTopologies allowVolumeExpansion"),
		noOp("parameters mountOptions", "read by the provisioner"),
	},
	reflect.TypeFor[schedulingv1.PriorityClass](): {supported("value globalDefault preemptionPolicy"), noOp("description", "informational")},
	reflect.TypeFor[nodev1.RuntimeClass]():        {supported("handler overhead scheduling")},
	reflect.TypeFor[nodev1.Overhead]():            {supported("podFixed")},
	reflect.TypeFor[nodev1.Scheduling]():          {supported("nodeSelector tolerations")},
	reflect.TypeFor[corev1.ServiceAccount](): {
		supported("imagePullSecrets automountServiceAccountToken"),
		noOp("secrets", "pods may use all secrets of their namespace"),
	},
	reflect.TypeFor[corev1.Event](): {
		noOp("involvedObject reason message source type firstTimestamp lastTimestamp eventTime count series", "informational"),
		noOp("action related reportingComponent reportingInstance", "informational"),
	},
	reflect.TypeFor[corev1.Endpoints]():               {supported("subsets")},
	reflect.TypeFor[corev1.EndpointSubset]():          {supported("addresses notReadyAddresses ports")},
	reflect.TypeFor[corev1.EndpointAddress]():         {supported("ip hostname nodeName targetRef")},
	reflect.TypeFor[corev1.EndpointPort]():            {supported("name port protocol appProtocol")},
	reflect.TypeFor[discoveryv1.EndpointSlice]():      {supported("addressType endpoints ports")},
	reflect.TypeFor[discoveryv1.EndpointPort]():       {supported("name port protocol appProtocol")},
	reflect.TypeFor[discoveryv1.EndpointConditions](): {supported("ready serving terminating")},
	reflect.TypeFor[discoveryv1.Endpoint](): {
		supported("addresses conditions hostname targetRef nodeName hints"),
		noOp("zone deprecatedTopology", "informational"),
	},
	reflect.TypeFor[discoveryv1.EndpointHints](): {supported("forZones forNodes")},
	reflect.TypeFor[discoveryv1.ForZone]():       {supported("name")},
	reflect.TypeFor[discoveryv1.ForNode]():       {supported("name")},
	reflect.TypeFor[rbacv1.Role]():               {supported("rules")},
	reflect.TypeFor[rbacv1.ClusterRole]():        {supported("rules aggregationRule")},
	reflect.TypeFor[rbacv1.AggregationRule]():    {supported("clusterRoleSelectors")},
	reflect.TypeFor[rbacv1.PolicyRule]():         {supported("verbs apiGroups resources resourceNames nonResourceURLs")},
	reflect.TypeFor[rbacv1.RoleBinding]():        {supported("subjects roleRef")},
	reflect.TypeFor[rbacv1.ClusterRoleBinding](): {supported("subjects roleRef")},
	reflect.TypeFor[rbacv1.Subject]():            {supported("kind apiGroup name namespace")},
	reflect.TypeFor[rbacv1.RoleRef]():            {supported("apiGroup kind name")},
}

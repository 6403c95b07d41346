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
	noOwner            = "the files of a volume belong to root; use fsGroup"
)

// effects says for every field of a spec, and of kinds without one, what becomes of it; a
// test walks the types and misses none. What depends on more than a field and its neighbours is
// honoured here and refused in the validation of its kind.
var effects = map[reflect.Type][]rule{
	// Pods.
	reflect.TypeFor[corev1.PodSpec](): {
		honours("volumes initContainers containers restartPolicy terminationGracePeriodSeconds activeDeadlineSeconds dnsPolicy dnsConfig"),
		honours("nodeSelector nodeName affinity tolerations topologySpreadConstraints schedulerName schedulingGates overhead"),
		honours("priorityClassName priority preemptionPolicy runtimeClassName"),
		honours("hostNetwork hostPID hostIPC shareProcessNamespace securityContext hostname hostnameOverride setHostnameAsFQDN subdomain hostAliases readinessGates os"),
		honours("serviceAccountName automountServiceAccountToken imagePullSecrets enableServiceLinks ephemeralContainers"),
		moots("serviceAccount", "deprecated alias of serviceAccountName"),
		honours("hostUsers"),
		honours("resources"),
		refuses("resourceClaims", "ResourceClaims are not supported"),
		refuses("schedulingGroup", "pod groups are not supported"),
		refuses("evictionResponders", "eviction responders are not supported"),
	},
	reflect.TypeFor[corev1.PodOS]():                {refuses("name", noWindows).of("windows"), honours("name")},
	reflect.TypeFor[corev1.HostAlias]():            {honours("ip hostnames")},
	reflect.TypeFor[corev1.PodDNSConfig]():         {honours("nameservers searches options")},
	reflect.TypeFor[corev1.PodDNSConfigOption]():   {honours("name value")},
	reflect.TypeFor[corev1.PodReadinessGate]():     {honours("conditionType")},
	reflect.TypeFor[corev1.PodSchedulingGate]():    {honours("name")},
	reflect.TypeFor[corev1.LocalObjectReference](): {honours("name")},

	// Where a pod may run.
	reflect.TypeFor[corev1.Toleration]():              {honours("key operator value effect tolerationSeconds")},
	reflect.TypeFor[corev1.Affinity]():                {honours("nodeAffinity podAffinity podAntiAffinity")},
	reflect.TypeFor[corev1.NodeAffinity]():            {honours("requiredDuringSchedulingIgnoredDuringExecution preferredDuringSchedulingIgnoredDuringExecution")},
	reflect.TypeFor[corev1.NodeSelector]():            {honours("nodeSelectorTerms")},
	reflect.TypeFor[corev1.NodeSelectorTerm]():        {honours("matchExpressions matchFields")},
	reflect.TypeFor[corev1.NodeSelectorRequirement](): {honours("key operator values")},
	reflect.TypeFor[corev1.PreferredSchedulingTerm](): {honours("weight preference")},
	reflect.TypeFor[corev1.PodAffinity]():             {honours("requiredDuringSchedulingIgnoredDuringExecution preferredDuringSchedulingIgnoredDuringExecution")},
	reflect.TypeFor[corev1.PodAntiAffinity]():         {honours("requiredDuringSchedulingIgnoredDuringExecution preferredDuringSchedulingIgnoredDuringExecution")},
	reflect.TypeFor[corev1.PodAffinityTerm]():         {honours("labelSelector namespaces topologyKey namespaceSelector matchLabelKeys mismatchLabelKeys")},
	reflect.TypeFor[corev1.WeightedPodAffinityTerm](): {honours("weight podAffinityTerm")},
	reflect.TypeFor[corev1.TopologySpreadConstraint](): {
		honours("maxSkew topologyKey whenUnsatisfiable labelSelector minDomains nodeAffinityPolicy nodeTaintsPolicy matchLabelKeys"),
	},

	// Containers.
	reflect.TypeFor[corev1.Container](): {
		honours("name image imagePullPolicy command args workingDir env envFrom ports resources volumeMounts restartPolicy"),
		honours("livenessProbe readinessProbe startupProbe lifecycle terminationMessagePath terminationMessagePolicy securityContext tty stdin stdinOnce"),
		honours("resizePolicy"),
		honours("volumeDevices"),
		refuses("restartPolicyRules", "rules by exit code are not supported; use restartPolicy"),
	},
	reflect.TypeFor[corev1.EphemeralContainer](): {
		honours("name image imagePullPolicy command args workingDir env envFrom volumeMounts targetContainerName"),
		honours("terminationMessagePath terminationMessagePolicy securityContext tty stdin stdinOnce"),
		refuses("ports resources resizePolicy livenessProbe readinessProbe startupProbe lifecycle", "cannot be set for an ephemeral container"),
		refuses("restartPolicy restartPolicyRules", "an ephemeral container is never restarted"),
		honours("volumeDevices"),
	},
	reflect.TypeFor[corev1.ContainerPort](): {honours("name containerPort protocol hostPort hostIP")},
	reflect.TypeFor[corev1.EnvVar]():        {honours("name value valueFrom")},
	reflect.TypeFor[corev1.EnvVarSource](): {
		honours("fieldRef resourceFieldRef configMapKeyRef secretKeyRef"),
		refuses("fileKeyRef", "variables from files are not supported; use configMapKeyRef or secretKeyRef"),
	},
	reflect.TypeFor[corev1.ConfigMapKeySelector]():  {honours("name key optional")},
	reflect.TypeFor[corev1.SecretKeySelector]():     {honours("name key optional")},
	reflect.TypeFor[corev1.ObjectFieldSelector]():   {honours("apiVersion fieldPath")},
	reflect.TypeFor[corev1.ResourceFieldSelector](): {honours("containerName resource divisor")},
	reflect.TypeFor[corev1.EnvFromSource]():         {honours("prefix configMapRef secretRef")},
	reflect.TypeFor[corev1.ConfigMapEnvSource]():    {honours("name optional")},
	reflect.TypeFor[corev1.SecretEnvSource]():       {honours("name optional")},
	reflect.TypeFor[corev1.ContainerResizePolicy](): {honours("resourceName restartPolicy")},
	reflect.TypeFor[corev1.ResourceRequirements](): {
		honours("limits requests"),
		refuses("claims", "ResourceClaims are not supported"),
	},
	reflect.TypeFor[corev1.VolumeMount](): {
		honours("name mountPath readOnly subPath subPathExpr"),
		moots("recursiveReadOnly", "readOnly is always recursive, except for mounts that propagate later"),
		honours("mountPropagation"),
		refuses("bindMountOptions", "bind mount options are not supported; use readOnly"),
	},
	reflect.TypeFor[corev1.Probe](): {
		honours("exec httpGet tcpSocket grpc initialDelaySeconds timeoutSeconds periodSeconds successThreshold failureThreshold terminationGracePeriodSeconds"),
	},
	reflect.TypeFor[corev1.Lifecycle]():        {honours("postStart preStop stopSignal")},
	reflect.TypeFor[corev1.LifecycleHandler](): {honours("exec httpGet tcpSocket sleep")},
	reflect.TypeFor[corev1.ExecAction]():       {honours("command")},
	reflect.TypeFor[corev1.HTTPGetAction]():    {honours("path port host scheme httpHeaders protocol")},
	reflect.TypeFor[corev1.HTTPHeader]():       {honours("name value")},
	reflect.TypeFor[corev1.TCPSocketAction]():  {honours("port host")},
	reflect.TypeFor[corev1.GRPCAction]():       {honours("port service mode")},
	reflect.TypeFor[corev1.SleepAction]():      {honours("seconds")},

	// What containers may do.
	reflect.TypeFor[corev1.PodSecurityContext](): {
		honours("runAsUser runAsGroup runAsNonRoot supplementalGroups fsGroup sysctls seccompProfile"),
		honours("seLinuxOptions windowsOptions appArmorProfile"),
		honours("fsGroupChangePolicy"),
		moots("seLinuxChangePolicy", "only used with seLinuxOptions"),
		honours("supplementalGroupsPolicy"),
	},
	reflect.TypeFor[corev1.SecurityContext](): {
		honours("capabilities privileged runAsUser runAsGroup runAsNonRoot readOnlyRootFilesystem allowPrivilegeEscalation procMount seccompProfile"),
		honours("seLinuxOptions windowsOptions appArmorProfile"),
	},
	reflect.TypeFor[corev1.Capabilities]():    {honours("add drop")},
	reflect.TypeFor[corev1.Sysctl]():          {honours("name value")},
	reflect.TypeFor[corev1.SeccompProfile]():  {honours("type localhostProfile")},
	reflect.TypeFor[corev1.AppArmorProfile](): {honours("type localhostProfile")},

	reflect.TypeFor[corev1.SELinuxOptions]():                {ignores("user role type level", noSELinux)},
	reflect.TypeFor[corev1.WindowsSecurityContextOptions](): {refuses("gmsaCredentialSpecName gmsaCredentialSpec runAsUserName hostProcess", noWindows)},

	// Volumes.
	reflect.TypeFor[corev1.Volume](): {
		honours("name hostPath emptyDir configMap secret downwardAPI projected persistentVolumeClaim ephemeral csi nfs image"),
		refuses("iscsi fc gitRepo flexVolume cephfs rbd glusterfs cinder flocker quobyte scaleIO storageos portworxVolume", noVolume),
		refuses("gcePersistentDisk awsElasticBlockStore azureFile azureDisk vsphereVolume photonPersistentDisk", noVolume),
	},
	reflect.TypeFor[corev1.ImageVolumeSource]():    {honours("reference pullPolicy")},
	reflect.TypeFor[corev1.HostPathVolumeSource](): {honours("path type")},
	reflect.TypeFor[corev1.EmptyDirVolumeSource](): {
		honours("medium sizeLimit"),
		refuses("mode", "an emptyDir is always world-writable; use fsGroup"),
	},
	reflect.TypeFor[corev1.NFSVolumeSource]():                   {honours("server path readOnly")},
	reflect.TypeFor[corev1.PersistentVolumeClaimVolumeSource](): {honours("claimName readOnly")},
	reflect.TypeFor[corev1.EphemeralVolumeSource]():             {honours("volumeClaimTemplate")},
	reflect.TypeFor[corev1.PersistentVolumeClaimTemplate]():     {honours("metadata spec")},
	reflect.TypeFor[corev1.PersistentVolumeClaimSpec](): {
		honours("accessModes selector resources volumeName storageClassName volumeMode"),
		honours("dataSource dataSourceRef volumeAttributesClassName"),
	},
	reflect.TypeFor[corev1.VolumeResourceRequirements](): {honours("requests"), ignores("limits", "requests determine the volume size")},
	reflect.TypeFor[corev1.PersistentVolumeSpec](): {
		honours("capacity accessModes claimRef persistentVolumeReclaimPolicy storageClassName mountOptions volumeMode nodeAffinity"),
		honours("csi local hostPath nfs volumeAttributesClassName"),
		refuses("persistentVolumeReclaimPolicy", "deprecated in Kubernetes; use Retain or Delete").of("Recycle"),
		refuses("iscsi fc flexVolume cephfs rbd glusterfs cinder flocker quobyte scaleIO storageos portworxVolume", noPersistentVolume),
		refuses("gcePersistentDisk awsElasticBlockStore azureFile azureDisk vsphereVolume photonPersistentDisk", noPersistentVolume),
	},
	reflect.TypeFor[corev1.LocalVolumeSource]():  {honours("path"), refuses("fsType", "local devices are not formatted or mounted; name a directory, or use volumeMode: Block")},
	reflect.TypeFor[corev1.VolumeNodeAffinity](): {honours("required")},
	reflect.TypeFor[corev1.ObjectReference](): {
		honours("kind namespace name uid apiVersion"),
		moots("resourceVersion fieldPath", "the UID identifies the object"),
	},
	reflect.TypeFor[corev1.ConfigMapVolumeSource]():   {honours("name items defaultMode optional"), refuses("defaultUser", noOwner)},
	reflect.TypeFor[corev1.SecretVolumeSource]():      {honours("secretName items defaultMode optional"), refuses("defaultUser", noOwner)},
	reflect.TypeFor[corev1.DownwardAPIVolumeSource](): {honours("items defaultMode"), refuses("defaultUser", noOwner)},
	reflect.TypeFor[corev1.ProjectedVolumeSource]():   {honours("sources defaultMode"), refuses("defaultUser", noOwner)},
	reflect.TypeFor[corev1.KeyToPath]():               {honours("key path mode"), refuses("user", noOwner)},
	reflect.TypeFor[corev1.DownwardAPIVolumeFile]():   {honours("path fieldRef resourceFieldRef mode"), refuses("user", noOwner)},
	reflect.TypeFor[corev1.VolumeProjection](): {
		honours("secret configMap downwardAPI serviceAccountToken"),
		refuses("clusterTrustBundle podCertificate", "pod certificates and trust bundles are not supported; use a Secret"),
	},
	reflect.TypeFor[corev1.SecretProjection]():              {honours("name items optional")},
	reflect.TypeFor[corev1.ConfigMapProjection]():           {honours("name items optional")},
	reflect.TypeFor[corev1.DownwardAPIProjection]():         {honours("items")},
	reflect.TypeFor[corev1.ServiceAccountTokenProjection](): {honours("audience expirationSeconds path"), refuses("user", noOwner)},

	// CSI.
	reflect.TypeFor[corev1.CSIVolumeSource](): {honours("driver readOnly fsType volumeAttributes nodePublishSecretRef")},
	reflect.TypeFor[corev1.CSIPersistentVolumeSource](): {
		honours("driver volumeHandle readOnly fsType volumeAttributes nodeStageSecretRef nodePublishSecretRef nodeExpandSecretRef"),
		moots("controllerPublishSecretRef controllerExpandSecretRef", "read by the driver's sidecars"),
	},
	reflect.TypeFor[corev1.SecretReference]():           {honours("name namespace")},
	reflect.TypeFor[corev1.TypedLocalObjectReference](): {honours("apiGroup kind name")},
	reflect.TypeFor[corev1.TypedObjectReference](): {
		honours("apiGroup kind name"),
		refuses("namespace", "a data source is always in the namespace of its claim"),
	},
	reflect.TypeFor[storagev1.CSIDriverSpec](): {
		honours("attachRequired podInfoOnMount volumeLifecycleModes storageCapacity fsGroupPolicy tokenRequests requiresRepublish"),
		honours("nodeAllocatableUpdatePeriodSeconds serviceAccountTokenInSecrets preventPodSchedulingIfMissing"),
		moots("seLinuxMount", "only used with seLinuxOptions"),
	},
	reflect.TypeFor[storagev1.TokenRequest]():         {honours("audience expirationSeconds")},
	reflect.TypeFor[storagev1.CSINodeSpec]():          {honours("drivers")},
	reflect.TypeFor[storagev1.CSINodeDriver]():        {honours("name nodeID topologyKeys allocatable")},
	reflect.TypeFor[storagev1.VolumeNodeResources]():  {honours("count")},
	reflect.TypeFor[storagev1.VolumeAttachmentSpec](): {honours("attacher source nodeName")},
	reflect.TypeFor[storagev1.VolumeAttachmentSource](): {
		honours("persistentVolumeName"),
		refuses("inlineVolumeSpec", "in-tree volume types are not migrated to CSI; use persistentVolumeName"),
	},
	reflect.TypeFor[storagev1.CSIStorageCapacity]():    {honours("nodeTopology storageClassName capacity maximumVolumeSize")},
	reflect.TypeFor[storagev1.VolumeAttributesClass](): {moots("driverName parameters", "read by the driver's sidecars")},
	reflect.TypeFor[corev1.VolumeDevice]():             {honours("name devicePath")},

	// Workloads.
	reflect.TypeFor[appsv1.DeploymentSpec]():          {honours("replicas selector template strategy minReadySeconds revisionHistoryLimit paused progressDeadlineSeconds")},
	reflect.TypeFor[appsv1.DeploymentStrategy]():      {honours("type rollingUpdate")},
	reflect.TypeFor[appsv1.RollingUpdateDeployment](): {honours("maxUnavailable maxSurge")},
	reflect.TypeFor[appsv1.ReplicaSetSpec]():          {honours("replicas selector template minReadySeconds")},
	reflect.TypeFor[corev1.PodTemplateSpec]():         {honours("metadata spec")},

	reflect.TypeFor[batchv1.JobSpec](): {
		honours("parallelism completions completionMode activeDeadlineSeconds backoffLimit backoffLimitPerIndex maxFailedIndexes"),
		honours("podFailurePolicy successPolicy podReplacementPolicy selector manualSelector template ttlSecondsAfterFinished suspend managedBy"),
		refuses("scheduling", "pod groups are not supported"),
	},
	reflect.TypeFor[batchv1.PodFailurePolicy]():                       {honours("rules")},
	reflect.TypeFor[batchv1.PodFailurePolicyRule]():                   {honours("action onExitCodes onPodConditions")},
	reflect.TypeFor[batchv1.PodFailurePolicyOnExitCodesRequirement](): {honours("containerName operator values")},
	reflect.TypeFor[batchv1.PodFailurePolicyOnPodConditionsPattern](): {honours("type status")},
	reflect.TypeFor[batchv1.SuccessPolicy]():                          {honours("rules")},
	reflect.TypeFor[batchv1.SuccessPolicyRule]():                      {honours("succeededIndexes succeededCount")},
	reflect.TypeFor[batchv1.CronJobSpec](): {
		honours("schedule timeZone startingDeadlineSeconds concurrencyPolicy suspend jobTemplate successfulJobsHistoryLimit failedJobsHistoryLimit"),
	},
	reflect.TypeFor[batchv1.JobTemplateSpec]():          {honours("metadata spec")},
	reflect.TypeFor[corev1.ReplicationControllerSpec](): {honours("replicas selector template minReadySeconds")},
	reflect.TypeFor[appsv1.DaemonSetSpec]():             {honours("selector template updateStrategy minReadySeconds revisionHistoryLimit")},
	reflect.TypeFor[appsv1.DaemonSetUpdateStrategy]():   {honours("type rollingUpdate")},
	reflect.TypeFor[appsv1.RollingUpdateDaemonSet]():    {honours("maxUnavailable maxSurge")},
	reflect.TypeFor[appsv1.StatefulSetSpec](): {
		honours("replicas selector template volumeClaimTemplates serviceName podManagementPolicy updateStrategy"),
		honours("revisionHistoryLimit minReadySeconds persistentVolumeClaimRetentionPolicy ordinals"),
	},
	reflect.TypeFor[appsv1.StatefulSetUpdateStrategy]():                       {honours("type rollingUpdate")},
	reflect.TypeFor[appsv1.RollingUpdateStatefulSetStrategy]():                {honours("partition maxUnavailable")},
	reflect.TypeFor[appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy](): {honours("whenDeleted whenScaled")},
	reflect.TypeFor[appsv1.StatefulSetOrdinals]():                             {honours("start")},
	reflect.TypeFor[corev1.PersistentVolumeClaim](): {
		honours("metadata"),
		moots("spec", "in a claim template, it takes effect in the claims"),
		moots("kind apiVersion status", "unused in a claim template"),
	},
	reflect.TypeFor[policyv1.PodDisruptionBudgetSpec](): {honours("minAvailable maxUnavailable selector unhealthyPodEvictionPolicy")},

	// Autoscaling.
	reflect.TypeFor[autoscalingv2.HorizontalPodAutoscalerSpec]():     {honours("scaleTargetRef minReplicas maxReplicas metrics behavior")},
	reflect.TypeFor[autoscalingv2.CrossVersionObjectReference]():     {honours("kind name apiVersion")},
	reflect.TypeFor[autoscalingv2.MetricSpec]():                      {honours("type resource containerResource pods object external")},
	reflect.TypeFor[autoscalingv2.PodsMetricSource]():                {honours("metric target")},
	reflect.TypeFor[autoscalingv2.ObjectMetricSource]():              {honours("describedObject metric target")},
	reflect.TypeFor[autoscalingv2.ExternalMetricSource]():            {honours("metric target")},
	reflect.TypeFor[autoscalingv2.MetricIdentifier]():                {honours("name selector")},
	reflect.TypeFor[autoscalingv2.ResourceMetricSource]():            {honours("name target"), ignores("name", noMetric).unless("cpu", "memory")},
	reflect.TypeFor[autoscalingv2.ContainerResourceMetricSource]():   {honours("name target container"), ignores("name", noMetric).unless("cpu", "memory")},
	reflect.TypeFor[autoscalingv2.MetricTarget]():                    {honours("type value averageUtilization averageValue")},
	reflect.TypeFor[autoscalingv2.HorizontalPodAutoscalerBehavior](): {honours("scaleUp scaleDown")},
	reflect.TypeFor[autoscalingv2.HPAScalingRules]():                 {honours("stabilizationWindowSeconds selectPolicy policies tolerance")},
	reflect.TypeFor[autoscalingv2.HPAScalingPolicy]():                {honours("type value periodSeconds")},

	// Aggregation and flow control.
	reflect.TypeFor[apiregistrationv1.APIServiceSpec]():                  {honours("service group version insecureSkipTLSVerify caBundle groupPriorityMinimum versionPriority")},
	reflect.TypeFor[apiregistrationv1.ServiceReference]():                {honours("namespace name port")},
	reflect.TypeFor[flowcontrolv1.FlowSchemaSpec]():                      {honours("priorityLevelConfiguration matchingPrecedence distinguisherMethod rules")},
	reflect.TypeFor[flowcontrolv1.PriorityLevelConfigurationReference](): {honours("name")},
	reflect.TypeFor[flowcontrolv1.FlowDistinguisherMethod]():             {honours("type")},
	reflect.TypeFor[flowcontrolv1.PolicyRulesWithSubjects]():             {honours("subjects resourceRules nonResourceRules")},
	reflect.TypeFor[flowcontrolv1.Subject]():                             {honours("kind user group serviceAccount")},
	reflect.TypeFor[flowcontrolv1.UserSubject]():                         {honours("name")},
	reflect.TypeFor[flowcontrolv1.GroupSubject]():                        {honours("name")},
	reflect.TypeFor[flowcontrolv1.ServiceAccountSubject]():               {honours("namespace name")},
	reflect.TypeFor[flowcontrolv1.ResourcePolicyRule]():                  {honours("verbs apiGroups resources clusterScope namespaces")},
	reflect.TypeFor[flowcontrolv1.NonResourcePolicyRule]():               {honours("verbs nonResourceURLs")},
	reflect.TypeFor[flowcontrolv1.PriorityLevelConfigurationSpec]():      {honours("type limited"), ignores("exempt", "no concurrency is reserved for a level")},
	reflect.TypeFor[flowcontrolv1.LimitedPriorityLevelConfiguration](): {
		honours("nominalConcurrencyShares limitResponse"),
		ignores("lendablePercent", "an idle flow lends all of its capacity").unless("0", "100"),
		ignores("borrowingLimitPercent", "a flow may use all idle capacity"),
	},
	reflect.TypeFor[flowcontrolv1.LimitResponse](): {honours("type queuing"), ignores("type", "requests queue until their timeout").of("Reject")},
	reflect.TypeFor[flowcontrolv1.QueuingConfiguration](): {
		ignores("queues", noQueues).unless("64"), ignores("handSize", noQueues).unless("8"), ignores("queueLengthLimit", noQueues).unless("50"),
	},

	// Limits of a namespace.
	reflect.TypeFor[corev1.LimitRangeSpec]():                    {honours("limits")},
	reflect.TypeFor[corev1.ResourceQuotaSpec]():                 {honours("hard scopes scopeSelector")},
	reflect.TypeFor[corev1.ScopeSelector]():                     {honours("matchExpressions")},
	reflect.TypeFor[corev1.ScopedResourceSelectorRequirement](): {honours("scopeName operator values")},
	reflect.TypeFor[corev1.LimitRangeItem]():                    {honours("type min max default defaultRequest maxLimitRequestRatio")},

	// Services.
	reflect.TypeFor[corev1.ServiceSpec](): {
		honours("type selector ports clusterIP clusterIPs ipFamilies ipFamilyPolicy publishNotReadyAddresses externalName"),
		honours("sessionAffinity sessionAffinityConfig internalTrafficPolicy externalTrafficPolicy healthCheckNodePort"),
		honours("allocateLoadBalancerNodePorts loadBalancerIP loadBalancerClass loadBalancerSourceRanges"),
		ignores("trafficDistribution", "topology-aware routing is not supported"),
		ignores("externalIPs", "only nodes whose agent runs with --external-ips route external IPs to the pods"),
	},
	reflect.TypeFor[corev1.SessionAffinityConfig](): {honours("clientIP")},
	reflect.TypeFor[corev1.ClientIPConfig]():        {honours("timeoutSeconds")},
	reflect.TypeFor[corev1.ServicePort]():           {honours("name protocol appProtocol port targetPort nodePort")},

	reflect.TypeFor[networkingv1.NetworkPolicySpec]():        {honours("podSelector ingress egress policyTypes")},
	reflect.TypeFor[networkingv1.NetworkPolicyIngressRule](): {honours("ports from")},
	reflect.TypeFor[networkingv1.NetworkPolicyEgressRule]():  {honours("ports to")},
	reflect.TypeFor[networkingv1.NetworkPolicyPort]():        {honours("protocol port endPort")},
	reflect.TypeFor[networkingv1.NetworkPolicyPeer]():        {honours("podSelector namespaceSelector ipBlock")},
	reflect.TypeFor[networkingv1.IPBlock]():                  {honours("cidr except")},
	reflect.TypeFor[networkingv1.IngressSpec](): {
		moots("ingressClassName defaultBackend rules tls", "read by the ingress controller"),
	},
	reflect.TypeFor[networkingv1.IngressClassSpec](): {moots("controller parameters", "read by the ingress controller")},
	reflect.TypeFor[networkingv1.IPAddressSpec]():    {moots("parentRef", "informational")},

	reflect.TypeFor[certificatesv1.CertificateSigningRequestSpec](): {
		honours("request signerName expirationSeconds usages"),
		honours("username uid groups extra"), // the server says who asks
	},

	// What the cluster itself writes.
	reflect.TypeFor[networkingv1.ServiceCIDRSpec](): {honours("cidrs")},
	reflect.TypeFor[corev1.NamespaceSpec]():         {honours("finalizers")},
	reflect.TypeFor[coordinationv1.LeaseSpec]():     {honours("holderIdentity leaseDurationSeconds acquireTime renewTime leaseTransitions strategy preferredHolder")},
	reflect.TypeFor[corev1.NodeSpec](): {
		honours("podCIDR podCIDRs unschedulable taints"),
		moots("providerID", "informational"),
		moots("externalID configSource", "deprecated in Kubernetes"),
		refuses("podPreemptionPolicy", "per-node preemption policies are not supported"),
	},
	reflect.TypeFor[corev1.Taint](): {honours("key value effect timeAdded")},

	// Kinds without a spec.
	reflect.TypeFor[corev1.ConfigMap]():                        {honours("data binaryData immutable")},
	reflect.TypeFor[corev1.Secret]():                           {honours("data stringData type immutable")},
	reflect.TypeFor[corev1.PodTemplate]():                      {honours("template")},
	reflect.TypeFor[appsv1.ControllerRevision]():               {honours("data revision")},
	reflect.TypeFor[corev1.TopologySelectorTerm]():             {honours("matchLabelExpressions")},
	reflect.TypeFor[corev1.TopologySelectorLabelRequirement](): {honours("key values")},
	reflect.TypeFor[storagev1.StorageClass](): {
		honours("provisioner reclaimPolicy volumeBindingMode allowedTopologies allowVolumeExpansion"),
		moots("parameters mountOptions", "read by the provisioner"),
	},
	reflect.TypeFor[schedulingv1.PriorityClass](): {honours("value globalDefault preemptionPolicy"), moots("description", "informational")},
	reflect.TypeFor[nodev1.RuntimeClass]():        {honours("handler overhead scheduling")},
	reflect.TypeFor[nodev1.Overhead]():            {honours("podFixed")},
	reflect.TypeFor[nodev1.Scheduling]():          {honours("nodeSelector tolerations")},
	reflect.TypeFor[corev1.ServiceAccount](): {
		honours("imagePullSecrets automountServiceAccountToken"),
		moots("secrets", "pods may use all secrets of their namespace"),
	},
	reflect.TypeFor[corev1.Event](): {
		moots("involvedObject reason message source type firstTimestamp lastTimestamp eventTime count series", "informational"),
		moots("action related reportingComponent reportingInstance", "informational"),
	},
	reflect.TypeFor[corev1.Endpoints]():               {honours("subsets")},
	reflect.TypeFor[corev1.EndpointSubset]():          {honours("addresses notReadyAddresses ports")},
	reflect.TypeFor[corev1.EndpointAddress]():         {honours("ip hostname nodeName targetRef")},
	reflect.TypeFor[corev1.EndpointPort]():            {honours("name port protocol appProtocol")},
	reflect.TypeFor[discoveryv1.EndpointSlice]():      {honours("addressType endpoints ports")},
	reflect.TypeFor[discoveryv1.EndpointPort]():       {honours("name port protocol appProtocol")},
	reflect.TypeFor[discoveryv1.EndpointConditions](): {honours("ready serving terminating")},
	reflect.TypeFor[discoveryv1.Endpoint](): {
		honours("addresses conditions hostname targetRef nodeName"),
		moots("zone deprecatedTopology", "informational"),
		ignores("hints", "topology-aware routing is not supported"),
	},
	reflect.TypeFor[rbacv1.Role]():               {honours("rules")},
	reflect.TypeFor[rbacv1.ClusterRole]():        {honours("rules aggregationRule")},
	reflect.TypeFor[rbacv1.AggregationRule]():    {honours("clusterRoleSelectors")},
	reflect.TypeFor[rbacv1.PolicyRule]():         {honours("verbs apiGroups resources resourceNames nonResourceURLs")},
	reflect.TypeFor[rbacv1.RoleBinding]():        {honours("subjects roleRef")},
	reflect.TypeFor[rbacv1.ClusterRoleBinding](): {honours("subjects roleRef")},
	reflect.TypeFor[rbacv1.Subject]():            {honours("kind apiGroup name namespace")},
	reflect.TypeFor[rbacv1.RoleRef]():            {honours("apiGroup kind name")},
}

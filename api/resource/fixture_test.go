package resource

import (
	"crypto/x509/pkix"
	"testing"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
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
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation/field"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/utils/ptr"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/fsm"
)

// now is the time at which tables are printed.
var now = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

func ago(d time.Duration) metav1.Time { return metav1.NewTime(now.Add(-d)) }

// parse reads a manifest into T, strictly.
func parse[T any](t testing.TB, manifest string) *T {
	t.Helper()
	obj := new(T)
	if err := yaml.UnmarshalStrict([]byte(manifest), obj); err != nil {
		t.Fatalf("manifest: %v", err)
	}
	return obj
}

// stored returns the object as the store would hold it at a revision.
func stored(t testing.TB, obj runtime.Object, revision uint64) *fsm.Object {
	t.Helper()
	op, err := CreateOp(obj)
	if err != nil {
		t.Fatal(err)
	}
	return &fsm.Object{Key: op.Key, UID: op.UID, Created: revision, Modified: revision, Deleting: op.Deleting, Data: op.Data}
}

// samples returns a valid, defaulted object of each kind, by resource.
func samples(t testing.TB) map[string]object {
	t.Helper()
	meta := func(name, namespace string) metav1.ObjectMeta {
		return metav1.ObjectMeta{Name: name, Namespace: namespace, UID: "1b4e28ba-2fa1-4d2e-883f-0016d3cca427", CreationTimestamp: ago(5 * time.Minute)}
	}
	template := corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "web"}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "web:1"}}},
	}
	once := *template.DeepCopy()
	once.Spec.RestartPolicy = corev1.RestartPolicyNever
	selector := &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}}
	gigabyte := corev1.ResourceList{corev1.ResourceStorage: apiresource.MustParse("1Gi")}
	modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	rules := []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"get"}}}
	all := map[string]object{
		"customresourcedefinitions": &crd{ObjectMeta: meta("widgets.example.com", "")},
		"configmaps":                &corev1.ConfigMap{ObjectMeta: meta("c", "default"), Data: map[string]string{"k": "v"}},
		"secrets":                   &corev1.Secret{ObjectMeta: meta("s", "default"), StringData: map[string]string{"k": "v"}},
		"namespaces":                &corev1.Namespace{ObjectMeta: meta("team", "")},
		"serviceaccounts":           &corev1.ServiceAccount{ObjectMeta: meta("robot", "default")},
		"events": &corev1.Event{
			ObjectMeta: meta("web.1", "default"), InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "default", Name: "web"},
			Reason: "Started", Type: "Normal", Message: "Started container",
		},
		"nodes": &corev1.Node{ObjectMeta: meta("w1", ""), Spec: corev1.NodeSpec{PodCIDR: "10.42.1.0/24"}},
		"persistentvolumes": &corev1.PersistentVolume{ObjectMeta: meta("disk", ""), Spec: corev1.PersistentVolumeSpec{
			Capacity: gigabyte, AccessModes: modes,
			PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/disk"}}}},
		"persistentvolumeclaims": &corev1.PersistentVolumeClaim{ObjectMeta: meta("data", "default"), Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: modes, Resources: corev1.VolumeResourceRequirements{Requests: gigabyte}}},
		"apiservices": &apiregistrationv1.APIService{ObjectMeta: meta("v1.example.com", ""), Spec: apiregistrationv1.APIServiceSpec{
			Group: "example.com", Version: "v1", GroupPriorityMinimum: 100, VersionPriority: 10, Service: &apiregistrationv1.ServiceReference{Namespace: "default", Name: "api"}}},
		"flowschemas": &flowcontrolv1.FlowSchema{ObjectMeta: meta("batch", ""), Spec: flowcontrolv1.FlowSchemaSpec{
			PriorityLevelConfiguration: flowcontrolv1.PriorityLevelConfigurationReference{Name: "low"}}},
		"prioritylevelconfigurations": &flowcontrolv1.PriorityLevelConfiguration{ObjectMeta: meta("low", ""), Spec: flowcontrolv1.PriorityLevelConfigurationSpec{
			Type: "Limited", Limited: &flowcontrolv1.LimitedPriorityLevelConfiguration{LimitResponse: flowcontrolv1.LimitResponse{Type: "Queue", Queuing: &flowcontrolv1.QueuingConfiguration{}}}}},
		"csidrivers":              &storagev1.CSIDriver{ObjectMeta: meta("disks.example.com", "")},
		"csinodes":                &storagev1.CSINode{ObjectMeta: meta("w1", ""), Spec: storagev1.CSINodeSpec{Drivers: []storagev1.CSINodeDriver{{Name: "disks.example.com", NodeID: "i-1"}}}},
		"csistoragecapacities":    &storagev1.CSIStorageCapacity{ObjectMeta: meta("zone-a", "default"), StorageClassName: "fast", Capacity: gigabyte.Storage()},
		"volumeattributesclasses": &storagev1.VolumeAttributesClass{ObjectMeta: meta("gold", ""), DriverName: "disks.example.com", Parameters: map[string]string{"iops": "500"}},
		"volumeattachments": &storagev1.VolumeAttachment{ObjectMeta: meta("csi-1", ""), Spec: storagev1.VolumeAttachmentSpec{
			Attacher: "disks.example.com", NodeName: "w1", Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new("disk")}}},
		"storageclasses": &storagev1.StorageClass{ObjectMeta: meta("fast", ""), Provisioner: "example.com/fast"},
		"pods":           &corev1.Pod{ObjectMeta: meta("web", "default"), Spec: template.Spec},
		"services": &corev1.Service{ObjectMeta: meta("web", "default"), Spec: corev1.ServiceSpec{
			Selector: map[string]string{"app": "web"}, Ports: []corev1.ServicePort{{Port: 80}},
		}},
		"deployments":  &appsv1.Deployment{ObjectMeta: meta("web", "default"), Spec: appsv1.DeploymentSpec{Selector: selector, Template: template}},
		"statefulsets": &appsv1.StatefulSet{ObjectMeta: meta("db", "default"), Spec: appsv1.StatefulSetSpec{Selector: selector, Template: template, ServiceName: "db"}},
		"daemonsets":   &appsv1.DaemonSet{ObjectMeta: meta("web", "default"), Spec: appsv1.DaemonSetSpec{Selector: selector, Template: template}},
		"controllerrevisions": &appsv1.ControllerRevision{ObjectMeta: meta("web-1", "default"), Revision: 3,
			Data: runtime.RawExtension{Raw: []byte(`{"spec":{}}`)}},
		"podtemplates":           &corev1.PodTemplate{ObjectMeta: meta("web", "default"), Template: template},
		"replicationcontrollers": &corev1.ReplicationController{ObjectMeta: meta("web", "default"), Spec: corev1.ReplicationControllerSpec{Template: &template}},
		"replicasets":            &appsv1.ReplicaSet{ObjectMeta: meta("web-1", "default"), Spec: appsv1.ReplicaSetSpec{Selector: selector, Template: template}},
		"jobs":                   &batchv1.Job{ObjectMeta: meta("sum", "default"), Spec: batchv1.JobSpec{Template: once}},
		"cronjobs": &batchv1.CronJob{ObjectMeta: meta("nightly", "default"), Spec: batchv1.CronJobSpec{
			Schedule: "0 3 * * *", JobTemplate: batchv1.JobTemplateSpec{Spec: batchv1.JobSpec{Template: once}}}},
		"leases":         &coordinationv1.Lease{ObjectMeta: meta("w1", "kube-node-lease"), Spec: coordinationv1.LeaseSpec{HolderIdentity: ptr.To("w1")}},
		"endpointslices": &discoveryv1.EndpointSlice{ObjectMeta: meta("web-1", "default"), AddressType: discoveryv1.AddressTypeIPv4, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.42.1.2"}}}, Ports: []discoveryv1.EndpointPort{{Port: ptr.To[int32](8080)}}},
		"endpoints": &corev1.Endpoints{ObjectMeta: meta("web", "default"), Subsets: []corev1.EndpointSubset{{
			Addresses: []corev1.EndpointAddress{{IP: "10.42.1.2"}}, Ports: []corev1.EndpointPort{{Port: 8080}}}}},
		"networkpolicies": &networkingv1.NetworkPolicy{ObjectMeta: meta("deny", "default"), Spec: networkingv1.NetworkPolicySpec{PodSelector: *selector}},
		"ingressclasses":  &networkingv1.IngressClass{ObjectMeta: meta("edge", ""), Spec: networkingv1.IngressClassSpec{Controller: "example.com/edge"}},
		"ingresses": &networkingv1.Ingress{ObjectMeta: meta("web", "default"), Spec: networkingv1.IngressSpec{DefaultBackend: &networkingv1.IngressBackend{
			Service: &networkingv1.IngressServiceBackend{Name: "web", Port: networkingv1.ServiceBackendPort{Number: 80}}}}},
		"ipaddresses": &networkingv1.IPAddress{ObjectMeta: meta("10.43.0.7", ""), Spec: networkingv1.IPAddressSpec{
			ParentRef: &networkingv1.ParentReference{Group: "example.com", Resource: "gateways", Namespace: "default", Name: "edge"}}},
		"servicecidrs": &networkingv1.ServiceCIDR{ObjectMeta: meta("kubernetes", ""), Spec: networkingv1.ServiceCIDRSpec{CIDRs: []string{"10.43.0.0/16"}}},
		"roles":        &rbacv1.Role{ObjectMeta: meta("reader", "default"), Rules: rules},
		"clusterroles": &rbacv1.ClusterRole{ObjectMeta: meta("system:reader", ""), Rules: rules},
		"rolebindings": &rbacv1.RoleBinding{ObjectMeta: meta("readers", "default"), RoleRef: rbacv1.RoleRef{Kind: "Role", Name: "reader"},
			Subjects: []rbacv1.Subject{{Kind: "ServiceAccount", Name: "robot"}, {Kind: "User", Name: "ann"}}},
		"clusterrolebindings": &rbacv1.ClusterRoleBinding{ObjectMeta: meta("system:readers", ""), RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "system:reader"},
			Subjects: []rbacv1.Subject{{Kind: "Group", Name: "readers"}}},
	}
	all["limitranges"] = &corev1.LimitRange{ObjectMeta: meta("bounds", "default"), Spec: corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer}}}}
	all["resourcequotas"] = &corev1.ResourceQuota{ObjectMeta: meta("budget", "default"), Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourcePods: apiresource.MustParse("5")}}}
	match := &registration.MatchResources{ResourceRules: []registration.NamedRuleWithOperations{{RuleWithOperations: registration.RuleWithOperations{
		Operations: []registration.OperationType{"CREATE"}, Rule: registration.Rule{APIGroups: []string{""}, APIVersions: []string{"v1"}, Resources: []string{"pods"}}}}}}
	hooks := []registration.MutatingWebhook{{Name: "hook.example.com", AdmissionReviewVersions: []string{"v1"}, SideEffects: ptr.To(registration.SideEffectClassNone),
		ClientConfig: registration.WebhookClientConfig{Service: &registration.ServiceReference{Namespace: "default", Name: "hook"}}}}
	all["mutatingwebhookconfigurations"] = &registration.MutatingWebhookConfiguration{ObjectMeta: meta("hook", ""), Webhooks: hooks}
	all["validatingwebhookconfigurations"] = &registration.ValidatingWebhookConfiguration{ObjectMeta: meta("hook", ""), Webhooks: commonFields(hooks)}
	all["mutatingadmissionpolicies"] = &registration.MutatingAdmissionPolicy{ObjectMeta: meta("p", ""), Spec: registration.MutatingAdmissionPolicySpec{MatchConstraints: match,
		ReinvocationPolicy: "Never", Mutations: []registration.Mutation{{PatchType: "JSONPatch", JSONPatch: &registration.JSONPatch{Expression: "[]"}}}}}
	all["validatingadmissionpolicies"] = &registration.ValidatingAdmissionPolicy{ObjectMeta: meta("p", ""), Spec: registration.ValidatingAdmissionPolicySpec{MatchConstraints: match,
		Validations: []registration.Validation{{Expression: "true"}}}}
	all["mutatingadmissionpolicybindings"] = &registration.MutatingAdmissionPolicyBinding{ObjectMeta: meta("p", ""), Spec: registration.MutatingAdmissionPolicyBindingSpec{PolicyName: "p"}}
	all["validatingadmissionpolicybindings"] = &registration.ValidatingAdmissionPolicyBinding{ObjectMeta: meta("p", ""),
		Spec: registration.ValidatingAdmissionPolicyBindingSpec{PolicyName: "p", ValidationActions: []registration.ValidationAction{"Deny"}}}
	all["runtimeclasses"] = &nodev1.RuntimeClass{ObjectMeta: meta("plain", ""), Handler: RuntimeHandler}
	all["poddisruptionbudgets"] = &policyv1.PodDisruptionBudget{ObjectMeta: meta("web", "default"), Spec: policyv1.PodDisruptionBudgetSpec{Selector: selector, MinAvailable: ptr.To(intstr.FromInt32(1))}}
	all["horizontalpodautoscalers"] = &autoscalingv2.HorizontalPodAutoscaler{ObjectMeta: meta("web", "default"), Spec: autoscalingv2.HorizontalPodAutoscalerSpec{
		ScaleTargetRef: autoscalingv2.CrossVersionObjectReference{APIVersion: "apps/v1", Kind: "Deployment", Name: "web"}, MaxReplicas: 10}}
	all["certificatesigningrequests"] = &certificatesv1.CertificateSigningRequest{ObjectMeta: meta("ann", ""), Spec: certificatesv1.CertificateSigningRequestSpec{
		Request: signingRequest(t, pkix.Name{CommonName: "ann"}), SignerName: certificatesv1.KubeAPIServerClientSignerName, Usages: []certificatesv1.KeyUsage{certificatesv1.UsageClientAuth}}}
	all["priorityclasses"] = &schedulingv1.PriorityClass{ObjectMeta: meta("urgent", ""), Value: 1000}
	for _, k := range All() {
		obj, ok := all[k.Resource]
		if !ok {
			t.Fatalf("no sample of %s", k.Resource)
		}
		obj = obj.DeepCopyObject().(object)
		obj.GetObjectKind().SetGroupVersionKind(k.GVK)
		k.Default(obj)
		k.PrepareForCreate(obj)
		all[k.Resource] = obj
	}
	return all
}

// updateErrors returns the errors that reject an update.
func updateErrors(k *Kind, updated, old runtime.Object) field.ErrorList {
	errs, _ := k.ValidateUpdate(updated, old)
	return errs
}

package warning

import (
	"crypto/tls"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	eventsv1 "k8s.io/api/events/v1"
	networkingv1 "k8s.io/api/networking/v1"
	nodev1 "k8s.io/api/node/v1"
	storagev1 "k8s.io/api/storage/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/servicespec"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var metadataPath, specPath = field.NewPath("metadata"), field.NewPath("spec")

// Lenient turns errors into warnings.
func Lenient(errs ...*field.Error) []string {
	var warnings []string
	for _, e := range errs {
		warnings = append(warnings, e.Error()+" (Kubernetes rejects this)")
	}
	return warnings
}

// Object is an API object of any kind.
type Object interface {
	runtime.Object
	metav1.Object
}

// warnings collects the warnings about one object.
type warnings []string

func (w *warnings) add(at any, format string, args ...any) {
	*w = append(*w, fmt.Sprint(at)+": "+fmt.Sprintf(format, args...))
}

func (w *warnings) lenient(errs ...*field.Error) { *w = append(*w, Lenient(errs...)...) }

// ForObject returns the warnings that Kubernetes has for a valid object, and Lenient ones. group is
// the API group of its kind, and custom is true if a CRD defines that.
func ForObject(obj Object, group string, custom bool) []string {
	var w warnings
	w.name(obj)
	w.autoRollback(obj)
	w.finalizers(obj, group, custom)
	if template, at := podspec.TemplateOf(obj); template != nil {
		w.pod(&template.ObjectMeta, &template.Spec, at)
	}
	switch o := obj.(type) {
	case *corev1.Pod:
		w.pod(&o.ObjectMeta, &o.Spec, nil)
	case *corev1.Secret:
		w.secret(o)
	case *corev1.Service:
		w.service(&o.Spec)
	case *corev1.Node:
		if o.Spec.DoNotUseExternalID != "" {
			w.add("spec.externalID", "this field is deprecated, and is unused by Kubernetes")
		}
		w.lenient(validate.Unique(o.Spec.PodCIDRs, servicespec.IPFamilyOf, specPath.Child("podCIDRs"))...)
	case *corev1.LimitRange:
		w.limitRange(o)
	case *corev1.PersistentVolumeClaim:
		w.fractionalBytes(o.Spec.Resources.Requests, specPath.Child("resources", "requests"))
	case *appsv1.StatefulSet:
		for i, claim := range o.Spec.VolumeClaimTemplates {
			w.fractionalBytes(claim.Spec.Resources.Requests, specPath.Child("volumeClaimTemplates").Index(i).Child("resources", "requests"))
		}
	case *corev1.PersistentVolume:
		w.fractionalBytes(o.Spec.Capacity, specPath.Child("capacity"))
		if a := o.Spec.NodeAffinity; a != nil {
			w.nodeSelector(a.Required, specPath.Child("nodeAffinity", "required"))
		}
	case *storagev1.StorageClass:
		w.topologies(o.AllowedTopologies, field.NewPath("allowedTopologies"))
	case *nodev1.RuntimeClass:
		if o.Scheduling != nil {
			w.lenient(validate.Unique(o.Scheduling.Tolerations, func(t corev1.Toleration) string { return t.String() }, field.NewPath("scheduling", "tolerations"))...)
		}
	case *discoveryv1.EndpointSlice:
		w.endpointSlice(o)
	case *networkingv1.Ingress:
		w.ingress(o)
	case *networkingv1.NetworkPolicy:
		w.networkPolicy(&o.Spec)
	case *eventsv1.Event:
		w.event(o)
	case *autoscalingv2.HorizontalPodAutoscaler:
		for i, m := range o.Spec.Metrics {
			if c := m.ContainerResource; c != nil {
				w.lenient(resourcelist.ValidateContainerResourceName(c.Name, specPath.Child("metrics").Index(i).Child("containerResource", "name"))...)
			}
		}
	}
	return w
}

// ForUpdate returns Lenient warnings about changes of fields that are immutable in Kubernetes.
func ForUpdate(new, old runtime.Object) []string {
	var w warnings
	immutable := func(path string, now, was any) {
		w.lenient(apivalidation.ValidateImmutableField(now, was, field.NewPath(path))...)
	}
	switch n := new.(type) {
	case *corev1.ResourceQuota:
		immutable("spec.scopes", n.Spec.Scopes, old.(*corev1.ResourceQuota).Spec.Scopes)
	case *corev1.Node:
		immutable("spec.externalID", n.Spec.DoNotUseExternalID, old.(*corev1.Node).Spec.DoNotUseExternalID)
	case *eventsv1.Event:
		immutable("related", n.Related, old.(*eventsv1.Event).Related)
	}
	return w
}

func (w *warnings) name(obj metav1.Object) {
	use := ""
	switch obj.(type) {
	case *corev1.Pod:
		use = "the Pod's hostname"
	case *corev1.ReplicationController, *appsv1.ReplicaSet, *appsv1.Deployment, *batchv1.Job, *batchv1.CronJob:
		use = "Pod names and hostnames"
	}
	if name := obj.GetName(); use != "" && (len(name) > validation.DNS1123LabelMaxLength || strings.Contains(name, ".")) {
		w.add("metadata.name", "this is used in %s, which can result in surprising behavior; a DNS label is recommended: %v", use, validation.IsDNS1123Label(name))
	}
}

var (
	standardFinalizers = []string{string(corev1.FinalizerKubernetes), metav1.FinalizerOrphanDependents, metav1.FinalizerDeleteDependents}
	// anyFinalizerGroups are the API groups in which Kubernetes takes finalizers without a domain.
	anyFinalizerGroups = []string{"admissionregistration.k8s.io", "apiextensions.k8s.io", "apiregistration.k8s.io", "coordination.k8s.io", "node.k8s.io", "policy"}
)

func (w *warnings) finalizers(obj metav1.Object, group string, custom bool) {
	for i, name := range obj.GetFinalizers() {
		if strings.Contains(name, "/") || slices.Contains(standardFinalizers, name) || slices.Contains(anyFinalizerGroups, group) {
			continue
		}
		switch _, event := obj.(*corev1.Event); {
		case event:
		case custom:
			w.add("metadata.finalizers", "%q: prefer a domain-qualified finalizer name to avoid accidental conflicts with other finalizer writers", name)
		default:
			w.lenient(field.Invalid(metadataPath.Child("finalizers").Index(i), name, "name is neither a standard finalizer name nor is it fully qualified"))
		}
	}
}

func (w *warnings) fractionalBytes(list corev1.ResourceList, at *field.Path) {
	for _, name := range []corev1.ResourceName{corev1.ResourceMemory, corev1.ResourceEphemeralStorage, corev1.ResourceStorage} {
		if q, ok := list[name]; ok {
			if rounded := q.DeepCopy(); !rounded.RoundUp(0) {
				w.add(at.Key(string(name)), "fractional byte value %q is invalid, must be an integer", q.String())
			}
		}
	}
}

// maxCheckedKey fits an RSA key of 4096 bits in PEM. Checking a larger one costs too much CPU time.
const maxCheckedKey = 4 << 10

func (w *warnings) secret(s *corev1.Secret) {
	if key := s.Data[corev1.TLSPrivateKeyKey]; s.Type == corev1.SecretTypeTLS && len(key) <= maxCheckedKey {
		if _, err := tls.X509KeyPair(s.Data[corev1.TLSCertKey], key); err != nil {
			*w = append(*w, err.Error())
		}
	}
}

func (w *warnings) limitRange(l *corev1.LimitRange) {
	for i, item := range l.Spec.Limits {
		for name, ratio := range item.MaxLimitRequestRatio {
			at := specPath.Child("limits").Index(i).Child("maxLimitRequestRatio").Key(string(name))
			w.lenient(metav1validation.ValidateLabelName(string(name), at)...)
			least, most := item.Min[name], item.Max[name]
			if !most.IsZero() && ratio.AsApproximateFloat64() > float64(most.MilliValue())/float64(least.MilliValue()) {
				w.lenient(field.Invalid(at, ratio.String(), "ratio is greater than max/min"))
			}
		}
	}
}

func (w *warnings) topologies(terms []corev1.TopologySelectorTerm, path *field.Path) {
	w.lenient(validate.Unique(terms, func(t corev1.TopologySelectorTerm) string { return fmt.Sprint(t.MatchLabelExpressions) }, path)...)
	for i, term := range terms {
		at := path.Index(i).Child("matchLabelExpressions")
		if len(term.MatchLabelExpressions) == 0 {
			w.lenient(field.Required(at, ""))
		}
		for j, r := range term.MatchLabelExpressions {
			w.lenient(validate.Unique(r.Values, validate.Identity, at.Index(j).Child("values"))...)
		}
	}
}

func (w *warnings) event(e *eventsv1.Event) {
	if e.Series != nil && e.Series.LastObservedTime.IsZero() {
		w.lenient(field.Required(field.NewPath("series", "lastObservedTime"), ""))
	}
	forbid := func(name string, set bool) {
		if set {
			w.lenient(field.Forbidden(field.NewPath(name), "needs to be unset"))
		}
	}
	forbid("deprecatedFirstTimestamp", !e.DeprecatedFirstTimestamp.IsZero())
	forbid("deprecatedLastTimestamp", !e.DeprecatedLastTimestamp.IsZero())
	forbid("deprecatedCount", e.DeprecatedCount != 0)
	forbid("deprecatedSource", e.DeprecatedSource != corev1.EventSource{})
}

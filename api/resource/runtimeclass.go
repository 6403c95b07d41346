package resource

import (
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/resourcelist"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/fsm"
)

// RuntimeHandler is the only handler that nodes have: Linux namespaces. A RuntimeClass may name
// another, but then no pod can use it.
const RuntimeHandler = "runc"

var runtimeClassKind = define(
	Kind{
		GVK: nodev1.SchemeGroupVersion.WithKind("RuntimeClass"), Resource: "runtimeclasses", Singular: "runtimeclass",
		UnconditionalUpdate: true, CreateOnUpdate: true,
	},
	func() *nodev1.RuntimeClass { return &nodev1.RuntimeClass{} },
	func() runtime.Object { return &nodev1.RuntimeClassList{} },
	strategy[*nodev1.RuntimeClass]{
		validate: validateRuntimeClass,
		validateUpdate: func(n, o *nodev1.RuntimeClass) field.ErrorList {
			return apivalidation.ValidateImmutableField(n.Handler, o.Handler, field.NewPath("handler"))
		},
		warnings: func(c *nodev1.RuntimeClass) []string {
			if c.Handler == RuntimeHandler {
				return nil
			}
			return []string{fmt.Sprintf("handler: ignored: nodes have no handler %q, so pods of this class are rejected; use %q", c.Handler, RuntimeHandler)}
		},
		columns: []metav1.TableColumnDefinition{table.NameColumn, table.Column("Handler", "string", nodev1.RuntimeClass{}.SwaggerDoc()["handler"]), table.AgeColumn},
		row: func(c *nodev1.RuntimeClass, now time.Time) []any {
			return []any{c.Name, c.Handler, table.Age(c.CreationTimestamp, now)}
		},
	},
)

func validateRuntimeClass(c *nodev1.RuntimeClass) field.ErrorList {
	errs := validate.Invalid(c.Handler, validation.IsDNS1123Label(c.Handler), field.NewPath("handler"))
	if c.Overhead != nil {
		errs = append(errs, resourcelist.Validate(c.Overhead.PodFixed, field.NewPath("overhead", "podFixed"))...)
	}
	if c.Scheduling != nil {
		at := field.NewPath("scheduling")
		errs = append(errs, podspec.ValidateTolerations(c.Scheduling.Tolerations, at.Child("tolerations"))...)
		for key, value := range c.Scheduling.NodeSelector {
			errs = append(errs, validate.Invalid(value, append(validation.IsQualifiedName(key), validation.IsValidLabelValue(value)...), at.Child("nodeSelector").Key(key))...)
		}
	}
	return errs
}

// ErrRuntime is wrapped when a pod cannot run in the way that its RuntimeClass asks for.
var ErrRuntime = errors.New("runtimeClassName")

// UseRuntime is RuntimeClass admission: it sets a new pod's overhead, node selector and tolerations
// from its class.
func UseRuntime(d *Decoder, v *fsm.View, pod *corev1.Pod) error {
	name := ptr.Deref(pod.Spec.RuntimeClassName, "")
	if name == "" {
		if len(pod.Spec.Overhead) > 0 {
			return fmt.Errorf("%w: overhead is set, but no RuntimeClass defines it", ErrRuntime)
		}
		return nil
	}
	class, found, err := Get[*nodev1.RuntimeClass](d, v, runtimeClassKind.GroupResource(), "", name)
	switch {
	case err != nil:
		return err
	case !found:
		return fmt.Errorf("%w: RuntimeClass %q not found", ErrRuntime, name)
	case class.Handler != RuntimeHandler:
		return fmt.Errorf("%w: RuntimeClass %q asks for the handler %q, which the nodes do not have; use %q", ErrRuntime, name, class.Handler, RuntimeHandler)
	}
	var overhead corev1.ResourceList
	if class.Overhead != nil {
		overhead = class.Overhead.PodFixed
	}
	if len(pod.Spec.Overhead) > 0 && !apiequality.Semantic.DeepEqual(pod.Spec.Overhead, overhead) {
		return fmt.Errorf("%w: the overhead of the pod differs from that of RuntimeClass %q", ErrRuntime, name)
	}
	pod.Spec.Overhead = overhead.DeepCopy()
	if class.Scheduling == nil {
		return nil
	}
	for key, value := range class.Scheduling.NodeSelector {
		if had, ok := pod.Spec.NodeSelector[key]; ok && had != value {
			return fmt.Errorf("%w: RuntimeClass %q wants nodes with %s=%s, the pod those with %s=%s", ErrRuntime, name, key, value, key, had)
		}
		if pod.Spec.NodeSelector == nil {
			pod.Spec.NodeSelector = map[string]string{}
		}
		pod.Spec.NodeSelector[key] = value
	}
	for _, t := range class.Scheduling.Tolerations {
		if !hasToleration(pod.Spec.Tolerations, t) {
			pod.Spec.Tolerations = append(pod.Spec.Tolerations, t)
		}
	}
	return nil
}

func hasToleration(all []corev1.Toleration, t corev1.Toleration) bool {
	for i := range all {
		if apiequality.Semantic.DeepEqual(all[i], t) {
			return true
		}
	}
	return false
}

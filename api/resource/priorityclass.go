package resource

import (
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	systemPrefix = "system-" // of the names of the built-in classes
	// maxUserPriority is the highest value of all other classes.
	maxUserPriority = 1_000_000_000
)

// SystemPriorityClasses returns the classes that every cluster has. The caller owns them.
func SystemPriorityClasses() []*schedulingv1.PriorityClass {
	return []*schedulingv1.PriorityClass{
		{ObjectMeta: metav1.ObjectMeta{Name: "system-cluster-critical"}, Value: 2 * maxUserPriority,
			Description: "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary."},
		{ObjectMeta: metav1.ObjectMeta{Name: "system-node-critical"}, Value: 2*maxUserPriority + 1000,
			Description: "Used for system critical pods that must not be moved from their current node."},
	}
}

var priorityClassKind = define(
	Kind{
		GVK: schedulingv1.SchemeGroupVersion.WithKind("PriorityClass"), Resource: "priorityclasses", Singular: "priorityclass",
		ShortNames: []string{"pc"}, UnconditionalUpdate: true,
	},
	func() *schedulingv1.PriorityClass { return &schedulingv1.PriorityClass{} },
	func() runtime.Object { return &schedulingv1.PriorityClassList{} },
	strategy[*schedulingv1.PriorityClass]{
		defaults: func(c *schedulingv1.PriorityClass) {
			if c.PreemptionPolicy == nil {
				c.PreemptionPolicy = ptr.To(corev1.PreemptLowerPriority)
			}
		},
		spec:     func(c *schedulingv1.PriorityClass) any { return c.Value },
		validate: validatePriorityClass,
		validateUpdate: func(n, o *schedulingv1.PriorityClass) field.ErrorList {
			var errs field.ErrorList
			if n.Value != o.Value {
				errs = append(errs, field.Forbidden(field.NewPath("value"), "may not be changed in an update."))
			}
			return append(errs, apivalidation.ValidateImmutableField(n.PreemptionPolicy, o.PreemptionPolicy, field.NewPath("preemptionPolicy"))...)
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Value", "integer", schedulingv1.PriorityClass{}.SwaggerDoc()["value"]),
			table.Column("Global-Default", "boolean", schedulingv1.PriorityClass{}.SwaggerDoc()["globalDefault"]),
			table.AgeColumn,
			table.WideColumn("PreemptionPolicy", "string", schedulingv1.PriorityClass{}.SwaggerDoc()["preemptionPolicy"]),
		},
		row: func(c *schedulingv1.PriorityClass, now time.Time) []any {
			return []any{c.Name, int64(c.Value), c.GlobalDefault, table.Age(c.CreationTimestamp, now), string(ptr.Deref(c.PreemptionPolicy, ""))}
		},
	},
)

func validatePriorityClass(c *schedulingv1.PriorityClass) field.ErrorList {
	errs := validate.OneOf(ptr.Deref(c.PreemptionPolicy, ""), []corev1.PreemptionPolicy{corev1.PreemptLowerPriority, corev1.PreemptNever}, field.NewPath("preemptionPolicy"))
	if strings.HasPrefix(c.Name, systemPrefix) {
		for _, own := range SystemPriorityClasses() {
			if own.Name == c.Name && own.Value == c.Value && !c.GlobalDefault {
				return errs
			}
		}
		return append(errs, field.Forbidden(metadataPath.Child("name"), "priority class names with '"+systemPrefix+"' prefix are reserved for system use only"))
	}
	if c.Value > maxUserPriority {
		errs = append(errs, field.Forbidden(field.NewPath("value"), fmt.Sprintf("maximum allowed value of a user defined priority is %v", maxUserPriority)))
	}
	return errs
}

// ErrPriority is wrapped when a pod's PriorityClass is missing, or differs from the pod's priority fields.
var ErrPriority = errors.New("priority")

// UsePriority is Priority admission: it sets a new pod's priority and preemption policy from its
// class, or from the default class. After an ErrPriority the pod has the permitted values, so it can
// still run.
func UsePriority(d *Decoder, v *fsm.View, pod *corev1.Pod) error {
	class, err := priorityClassOf(d, v, pod.Spec.PriorityClassName)
	if err != nil {
		return err
	}
	requested := pod.Spec
	found := class != nil
	if !found {
		class = &schedulingv1.PriorityClass{PreemptionPolicy: ptr.To(corev1.PreemptLowerPriority)}
	} else {
		pod.Spec.PriorityClassName = class.Name
	}
	pod.Spec.Priority, pod.Spec.PreemptionPolicy = ptr.To(class.Value), class.PreemptionPolicy
	switch {
	case !found && requested.PriorityClassName != "":
		return fmt.Errorf("%w: no PriorityClass with name %s was found", ErrPriority, requested.PriorityClassName)
	case requested.Priority != nil && *requested.Priority != class.Value:
		return fmt.Errorf("%w: the integer value of priority (%d) must not be provided in pod spec; its PriorityClass gives it %d", ErrPriority, *requested.Priority, class.Value)
	case requested.PreemptionPolicy != nil && *requested.PreemptionPolicy != ptr.Deref(class.PreemptionPolicy, corev1.PreemptLowerPriority):
		return fmt.Errorf("%w: the string value of PreemptionPolicy (%s) must not be provided in pod spec; its PriorityClass says %s",
			ErrPriority, *requested.PreemptionPolicy, ptr.Deref(class.PreemptionPolicy, corev1.PreemptLowerPriority))
	}
	return nil
}

// priorityClassOf returns the class of that name, or for "" the default class with the lowest value.
// It returns nil if there is none.
func priorityClassOf(d *Decoder, v *fsm.View, name string) (*schedulingv1.PriorityClass, error) {
	if name != "" {
		class, found, err := Get[*schedulingv1.PriorityClass](d, v, priorityClassKind.GroupResource(), "", name)
		if err != nil || found {
			return class, err
		}
		for _, own := range SystemPriorityClasses() { // a new cluster may not have stored them yet
			if own.Name == name {
				priorityClassKind.Default(own)
				return own, nil
			}
		}
		return nil, nil
	}
	classes, err := List[*schedulingv1.PriorityClass](d, v, priorityClassKind.GroupResource(), "")
	if err != nil {
		return nil, err
	}
	var chosen *schedulingv1.PriorityClass
	for _, c := range classes {
		if c.GlobalDefault && (chosen == nil || c.Value < chosen.Value) {
			chosen = c
		}
	}
	return chosen, nil
}

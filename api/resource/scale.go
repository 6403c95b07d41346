package resource

import (
	"fmt"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

var scaleSubresource = Subresource{
	Name: "scale", GVK: autoscalingv1.SchemeGroupVersion.WithKind("Scale"), Verbs: []string{"get", "patch", "update"},
}

// ScaleTable prints the scale subresource of any kind. It has only columns, because a Scale is never stored.
var ScaleTable = &Kind{
	GVK: scaleSubresource.GVK,
	Columns: []metav1.TableColumnDefinition{
		table.NameColumn,
		table.Column("Desired", "integer", "Desired number of replicas."),
		table.Column("Available", "integer", "Observed number of replicas."),
		table.AgeColumn,
	},
	Row: func(obj runtime.Object, now time.Time) []any {
		s := obj.(*autoscalingv1.Scale)
		return []any{s.Name, int64(s.Spec.Replicas), int64(s.Status.Replicas), table.Age(s.CreationTimestamp, now)}
	},
}

// scaleOf builds a Scale from accessors for a type's desired replicas, current replicas and selector.
func scaleOf[T object](get func(T) (want *int32, have int32, selector *metav1.LabelSelector), set func(T, int32)) *Scale {
	return &Scale{
		Get: func(obj runtime.Object) (*autoscalingv1.Scale, error) {
			o := obj.(T)
			want, have, labelSelector := get(o)
			selector, err := metav1.LabelSelectorAsSelector(labelSelector)
			if err != nil {
				return nil, fmt.Errorf("selector of %s: %w", o.GetName(), err)
			}
			return &autoscalingv1.Scale{
				TypeMeta: metav1.TypeMeta{APIVersion: "autoscaling/v1", Kind: "Scale"},
				ObjectMeta: metav1.ObjectMeta{
					Name: o.GetName(), Namespace: o.GetNamespace(), UID: o.GetUID(),
					ResourceVersion: o.GetResourceVersion(), CreationTimestamp: o.GetCreationTimestamp(),
				},
				Spec:   autoscalingv1.ScaleSpec{Replicas: ptr.Deref(want, 0)},
				Status: autoscalingv1.ScaleStatus{Replicas: have, Selector: selector.String()},
			}, nil
		},
		Set: func(obj runtime.Object, replicas int32) { set(obj.(T), replicas) },
	}
}

package main

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/conversion"
)

const group = "operator.example.com"

// Widget is version v1, which is stored.
type Widget struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitzero"`
	Spec              struct {
		Replicas int32 `json:"replicas,omitempty"`
	} `json:"spec"`
	Status widgetStatus `json:"status,omitzero"`
}

// oldWidget is version v1beta1, where replicas is called size.
type oldWidget struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitzero"`
	Spec              struct {
		Size int32 `json:"size,omitempty"`
	} `json:"spec"`
	Status widgetStatus `json:"status,omitzero"`
}

type widgetStatus struct {
	Replicas int32 `json:"replicas"`
}

// WidgetList is a list in version v1.
type WidgetList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata"`
	Items           []Widget `json:"items"`
}

func addWidgets(s *runtime.Scheme) {
	v1 := schema.GroupVersion{Group: group, Version: "v1"}
	s.AddKnownTypes(v1, &Widget{}, &WidgetList{})
	s.AddKnownTypeWithName(schema.GroupVersionKind{Group: group, Version: "v1beta1", Kind: "Widget"}, &oldWidget{})
	metav1.AddToGroupVersion(s, v1)
}

func (*Widget) Hub() {}

func (o *oldWidget) ConvertTo(hub conversion.Hub) error {
	w := hub.(*Widget)
	w.ObjectMeta, w.Spec.Replicas, w.Status = o.ObjectMeta, o.Spec.Size, o.Status
	return nil
}

func (o *oldWidget) ConvertFrom(hub conversion.Hub) error {
	w := hub.(*Widget)
	o.ObjectMeta, o.Spec.Size, o.Status = w.ObjectMeta, w.Spec.Replicas, w.Status
	return nil
}

func (w *Widget) DeepCopyObject() runtime.Object {
	return &Widget{w.TypeMeta, *w.ObjectMeta.DeepCopy(), w.Spec, w.Status}
}

func (o *oldWidget) DeepCopyObject() runtime.Object {
	return &oldWidget{o.TypeMeta, *o.ObjectMeta.DeepCopy(), o.Spec, o.Status}
}

func (l *WidgetList) DeepCopyObject() runtime.Object {
	out := &WidgetList{TypeMeta: l.TypeMeta, ListMeta: *l.ListMeta.DeepCopy()}
	for i := range l.Items {
		out.Items = append(out.Items, *l.Items[i].DeepCopyObject().(*Widget))
	}
	return out
}

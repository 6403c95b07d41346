package write

import (
	"cmp"
	"fmt"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/apistatus"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// bindingAction assigns a pod to a node, once.
type bindingAction struct{}

func (bindingAction) decide(w *write, v *fsm.View) (*plan, error) {
	binding := &corev1.Binding{}
	warnings, err := codec.DecodeBody(w.header("Content-Type"), w.req.Body, binding, codec.BindingGVK, w.options.Validation)
	if err != nil {
		return nil, err
	}
	w.warn(warnings...)
	if w.info.Name = cmp.Or(w.info.Name, binding.Name); w.info.Name == "" { // the path /bindings has no name
		return nil, apierrors.NewBadRequest("the Binding needs its pod's name in metadata.name")
	}
	if err := w.fillNames(binding); err != nil {
		return nil, err
	}
	if err := w.admit(v, nil, binding); err != nil {
		return nil, err
	}
	if err := checkBinding(binding); err != nil {
		return nil, err
	}
	live, old, err := w.liveObject(v)
	if err != nil {
		return nil, err
	}
	pod := old.DeepCopyObject().(*corev1.Pod)
	conflict := func(format string, args ...any) error {
		return apierrors.NewConflict(schema.GroupResource{Resource: "pods/binding"}, w.info.Name, fmt.Errorf(format, args...))
	}
	if binding.UID != "" && binding.UID != pod.UID {
		return nil, conflict("Precondition failed: UID in precondition: %v, UID in object meta: %v", binding.UID, pod.UID)
	}
	nodeKey := fsm.Key{Resource: "nodes", Name: binding.Target.Name}
	node := v.Get(nodeKey)
	if node == nil {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: "nodes"}, binding.Target.Name)
	}
	if err := resource.Bind(pod, binding.Target.Name, metav1.NewTime(w.h.now().UTC().Truncate(time.Second))); err != nil {
		return nil, conflict("%w", err)
	}
	if why, err := resource.CheckFeatures(w.h.cfg.Decoder, v, pod, nil); err != nil {
		return nil, err
	} else if why != "" {
		return nil, conflict("%s", why)
	}
	// The scheduler may send labels and annotations along.
	pod.Labels = merged(pod.Labels, binding.Labels)
	if err := resource.UseTopology(w.h.cfg.Decoder, v, pod); err != nil {
		return nil, err
	}
	pod.Annotations = merged(pod.Annotations, binding.Annotations)
	p, err := w.commit(v, live, pod, nil)
	if err != nil {
		return nil, err
	}
	p.pre = append(p.pre, fsm.Precondition{Key: nodeKey, UID: node.UID, Live: true})
	return p, nil
}

func (bindingAction) result(*write, outcome) (int, runtime.Object, error) {
	return http.StatusCreated, success(), nil
}

func checkBinding(b *corev1.Binding) error {
	var errs field.ErrorList
	target := field.NewPath("target")
	if b.Target.Kind != "" && b.Target.Kind != "Node" {
		errs = append(errs, field.NotSupported(target.Child("kind"), b.Target.Kind, []string{"Node"}))
	}
	if b.Target.Name == "" {
		errs = append(errs, field.Required(target.Child("name"), ""))
	}
	if len(errs) == 0 {
		return nil
	}
	return apierrors.NewInvalid(codec.BindingGVK.GroupKind(), b.Name, errs)
}

func merged(old, more map[string]string) map[string]string {
	if len(more) == 0 {
		return old
	}
	if old == nil {
		old = make(map[string]string, len(more))
	}
	for k, v := range more {
		old[k] = v
	}
	return old
}

// success is the response of a write that has no object to return.
func success() *metav1.Status {
	status := &metav1.Status{Status: metav1.StatusSuccess, Code: http.StatusCreated}
	status.SetGroupVersionKind(apistatus.GVK)
	return status
}

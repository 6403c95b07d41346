package admission

import (
	registration "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/informers"
	registrationinformers "k8s.io/client-go/informers/admissionregistration"
	registrationv1informers "k8s.io/client-go/informers/admissionregistration/v1"
	coreinformers "k8s.io/client-go/informers/core"
	corev1informers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	registrationlisters "k8s.io/client-go/listers/admissionregistration/v1"
	corelisters "k8s.io/client-go/listers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Kubernetes' plugins read through informers. These adapters answer from the state instead, so
// there is no second copy that could lag. Each embeds a nil interface, and has only the methods
// that the plugins call.

type factory struct {
	informers.SharedInformerFactory
	namespaces     namespaces
	configurations []runtime.Object
}

func (f factory) Core() coreinformers.Interface { return coreGroup{namespaces: f.namespaces} }
func (f factory) Admissionregistration() registrationinformers.Interface {
	return registrationGroup{configurations: f.configurations}
}

type coreGroup struct {
	corev1informers.Interface
	namespaces namespaces
}

func (g coreGroup) V1() corev1informers.Interface                      { return g }
func (g coreGroup) Namespaces() corev1informers.TypedNamespaceInformer { return g.namespaces }

type namespaces struct {
	corev1informers.TypedNamespaceInformer
	corelisters.NamespaceLister
	cfg *Config
}

func (namespaces) Informer() cache.SharedIndexInformer   { return synced{} }
func (n namespaces) Lister() corelisters.NamespaceLister { return n }

// Get returns a missing namespace as an empty one: the request fails later, and a NotFound would
// make the plugins ask noClient.
func (n namespaces) Get(name string) (*corev1.Namespace, error) {
	ns, found, err := resource.Get[*corev1.Namespace](n.cfg.Decoder, n.cfg.Store.View(), "namespaces", "", name)
	if !found {
		ns = &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelMetadataName: name}}}
	}
	return ns, err
}

type noClient struct{ kubernetes.Interface }

type registrationGroup struct {
	registrationinformers.Interface
	configurations []runtime.Object
}

func (g registrationGroup) V1() registrationv1informers.Interface {
	return registrationV1{configurations: g.configurations}
}

type registrationV1 struct {
	registrationv1informers.Interface
	configurations []runtime.Object
}

func (v registrationV1) MutatingWebhookConfigurations() registrationv1informers.TypedMutatingWebhookConfigurationInformer {
	return mutatingList{all: v.configurations}
}

func (v registrationV1) ValidatingWebhookConfigurations() registrationv1informers.TypedValidatingWebhookConfigurationInformer {
	return validatingList{all: v.configurations}
}

type mutatingList struct {
	registrationv1informers.TypedMutatingWebhookConfigurationInformer
	registrationlisters.MutatingWebhookConfigurationLister
	all []runtime.Object
}

func (mutatingList) Informer() cache.SharedIndexInformer                              { return synced{} }
func (l mutatingList) Lister() registrationlisters.MutatingWebhookConfigurationLister { return l }
func (l mutatingList) List(labels.Selector) ([]*registration.MutatingWebhookConfiguration, error) {
	return listOf[*registration.MutatingWebhookConfiguration](l.all), nil
}

type validatingList struct {
	registrationv1informers.TypedValidatingWebhookConfigurationInformer
	registrationlisters.ValidatingWebhookConfigurationLister
	all []runtime.Object
}

func (validatingList) Informer() cache.SharedIndexInformer                                { return synced{} }
func (l validatingList) Lister() registrationlisters.ValidatingWebhookConfigurationLister { return l }
func (l validatingList) List(labels.Selector) ([]*registration.ValidatingWebhookConfiguration, error) {
	return listOf[*registration.ValidatingWebhookConfiguration](l.all), nil
}

func listOf[T runtime.Object](all []runtime.Object) []T {
	out := make([]T, len(all))
	for i, obj := range all {
		out[i] = obj.(T)
	}
	return out
}

// synced is an informer that is complete and never changes.
type synced struct{ cache.SharedIndexInformer }

func (synced) HasSynced() bool { return true }
func (s synced) AddEventHandler(cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	return s, nil
}

// params are the objects of a policy's paramKind.
type params struct {
	decoder   *resource.Decoder
	view      *fsm.View
	kind      *resource.Kind
	namespace string
}

func (params) Informer() cache.SharedIndexInformer { return synced{} }
func (p params) Lister() cache.GenericLister       { return p }

func (p params) ByNamespace(namespace string) cache.GenericNamespaceLister {
	p.namespace = namespace
	return p
}

func (p params) Get(name string) (runtime.Object, error) {
	stored := p.view.Get(p.kind.Key(p.namespace, name))
	if stored == nil {
		return nil, apierrors.NewNotFound(p.kind.GVR().GroupResource(), name)
	}
	stored, err := p.kind.Show(stored)
	if err != nil {
		return nil, err
	}
	obj, err := p.decoder.Decode(stored)
	if err != nil {
		return nil, err
	}
	return expose(obj, p.kind.GVK)
}

func (p params) List(selector labels.Selector) (all []runtime.Object, err error) {
	for stored := range p.view.List(p.kind.GroupResource(), p.namespace) {
		obj, err := p.decoder.Decode(stored)
		if err == nil && selector.Matches(labels.Set(obj.(metav1.Object).GetLabels())) {
			obj, err = p.Get(stored.Key.Name)
			all = append(all, obj)
		}
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

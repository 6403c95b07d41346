package controllers

import (
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// planAccounts gives each namespace what its pods need to use the API: the default service
// account, and the CA's certificate in a ConfigMap, which is put right when somebody
// changes it.
func (w *world) planAccounts(p *plan, rootCA string) error {
	for key := range w.keys(p, resNamespaces) {
		name := key.Name
		if !w.live(name) {
			continue
		}
		w.planAccount(p, name, resource.DefaultAccount)
		if err := w.planRootCA(p, name, rootCA); err != nil {
			return err
		}
	}
	return nil
}

// planAccount makes a service account, unless it exists.
func (w *world) planAccount(p *plan, namespace, name string) (exists bool) {
	if w.view.Get(fsm.Key{Resource: resServiceAccounts, Namespace: namespace, Name: name}) != nil {
		return true
	}
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
	w.born(account)
	p.add((&change{}).namespace(namespace).create(account))
	return false
}

func (w *world) planRootCA(p *plan, namespace, rootCA string) error {
	if rootCA == "" {
		return nil
	}
	data := map[string]string{resource.RootCAKey: rootCA}
	current, ok, err := get[*corev1.ConfigMap](w, resConfigMaps, namespace, resource.RootCAConfigMap)
	switch {
	case err != nil:
		return err
	case !ok:
		fresh := &corev1.ConfigMap{Data: data, ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: resource.RootCAConfigMap,
			Annotations: map[string]string{"kubernetes.io/description": "The certificate by which pods know the servers of the Kubernetes API. Changes are undone."},
		}}
		w.born(fresh)
		p.add((&change{}).namespace(namespace).create(fresh))
	case len(current.Data) != 1 || current.Data[resource.RootCAKey] != rootCA || len(current.BinaryData) > 0:
		updated := current.DeepCopy()
		updated.Data, updated.BinaryData = data, nil
		p.add((&change{}).update(current, updated))
	}
	return nil
}

// planPodTokens has new pods get tokens as soon as all servers and nodes can deal with them:
// at once in a new cluster, after its upgrade in an older one. There the accounts that are
// named by what makes pods may be missing, because nobody has looked at them so far. They
// are made first: pods without one are refused afterwards.
func (w *world) planPodTokens(p *plan) error {
	if w.view.Get(resource.PodTokensKey) != nil || w.view.Level() < fsm.LevelTokens {
		return nil
	}
	nodes, err := list[*corev1.Node](w, resNodes, "")
	if err != nil {
		return err
	}
	if slices.ContainsFunc(nodes, func(n *corev1.Node) bool {
		return !slices.Contains(n.Status.DeclaredFeatures, resource.FeatureTokens)
	}) {
		p.again(time.Second)
		return nil
	}
	sets, err := list[*appsv1.ReplicaSet](w, resReplicaSets, "")
	if err != nil {
		return err
	}
	complete, seen := true, map[fsm.Key]bool{}
	for _, set := range sets {
		key := fsm.Key{Resource: resServiceAccounts, Namespace: set.Namespace, Name: set.Spec.Template.Spec.ServiceAccountName}
		if key.Name == "" || key.Name == resource.DefaultAccount || !w.live(set.Namespace) || seen[key] {
			continue
		}
		seen[key] = true
		complete = w.planAccount(p, key.Namespace, key.Name) && complete
	}
	if complete {
		op := fsm.Op{Verb: fsm.Create, Key: resource.PodTokensKey, UID: string(resource.NewUID(w.rand)), Data: []byte("since every server and node can")}
		p.add((&change{}).op(op))
	}
	return nil
}

func affectsBootstrap(i *impact) {
	if i.key.Resource == resNamespaces {
		i.add(i.key)
	} else if i.key.Name == resource.RootCAConfigMap || i.key.Name == resource.DefaultAccount {
		i.add(fsm.Key{Resource: resNamespaces, Name: i.key.Namespace})
	}
}

// kicksBootstrap: only those objects matter that bootstrap makes, or waits for.
func kicksBootstrap(e fsm.Event) bool {
	switch e.Object.Key.Resource {
	case resServices, resEndpointSlices:
		return strings.HasPrefix(e.Object.Key.Name, kubernetesService) || e.Object.Key.Name == resource.DNSService
	case resConfigMaps:
		return e.Object.Key.Name == resource.RootCAConfigMap || e.Object.Key.Name == extensionAuth
	case resRoles:
		return e.Object.Key.Name == extensionAuthReader
	case fsm.ReservationResource:
		return e.Object.Key == fsm.LevelKey
	}
	return true
}

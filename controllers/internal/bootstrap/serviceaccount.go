package bootstrap

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// planAccounts gives each namespace its default service account, and a ConfigMap with the CA
// certificate. Changes of that ConfigMap are undone.
func planAccounts(w *plan.World, p *plan.Plan, rootCA string) error {
	for key := range w.Keys(p, res.Namespaces) {
		name := key.Name
		if !w.NamespaceActive(name) {
			continue
		}
		planAccount(w, p, name, resource.DefaultAccount)
		if err := planRootCA(w, p, name, rootCA); err != nil {
			return err
		}
	}
	return nil
}

// planAccount makes a service account, unless it exists.
func planAccount(w *plan.World, p *plan.Plan, namespace, name string) (exists bool) {
	if w.View.Get(fsm.Key{Resource: res.ServiceAccounts, Namespace: namespace, Name: name}) != nil {
		return true
	}
	account := &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}}
	w.PrepareForCreate(account)
	p.Add((&plan.Change{}).IfNamespaceActive(namespace).Create(account))
	return false
}

func planRootCA(w *plan.World, p *plan.Plan, namespace, rootCA string) error {
	if rootCA == "" {
		return nil
	}
	data := map[string]string{resource.RootCAKey: rootCA}
	current, ok, err := plan.Get[*corev1.ConfigMap](w, res.ConfigMaps, namespace, resource.RootCAConfigMap)
	switch {
	case err != nil:
		return err
	case !ok:
		fresh := &corev1.ConfigMap{Data: data, ObjectMeta: metav1.ObjectMeta{
			Namespace: namespace, Name: resource.RootCAConfigMap,
			Annotations: map[string]string{"kubernetes.io/description": "The certificate by which pods know the servers of the Kubernetes API. Changes are undone."},
		}}
		w.PrepareForCreate(fresh)
		p.Add((&plan.Change{}).IfNamespaceActive(namespace).Create(fresh))
	case len(current.Data) != 1 || current.Data[resource.RootCAKey] != rootCA || len(current.BinaryData) > 0:
		updated := current.DeepCopy()
		updated.Data, updated.BinaryData = data, nil
		p.Add((&plan.Change{}).Update(current, updated))
	}
	return nil
}

// planPodTokens turns on service account tokens for new pods as soon as all nodes
// support them: immediately in a new cluster, after its upgrade in an older one. There the service
// accounts that pod templates name may be missing, because nothing has checked them so far. They
// are created first: afterwards, pods without one are rejected.
func planPodTokens(w *plan.World, p *plan.Plan) error {
	if w.View.Get(resource.PodTokensKey) != nil {
		return nil
	}
	nodes, err := plan.List[*corev1.Node](w, res.Nodes, "")
	if err != nil {
		return err
	}
	if slices.ContainsFunc(nodes, func(n *corev1.Node) bool {
		return !slices.Contains(n.Status.DeclaredFeatures, resource.FeatureTokens)
	}) {
		p.RequeueAfter(time.Second)
		return nil
	}
	sets, err := plan.List[*appsv1.ReplicaSet](w, res.ReplicaSets, "")
	if err != nil {
		return err
	}
	complete, seen := true, map[fsm.Key]bool{}
	for _, set := range sets {
		key := fsm.Key{Resource: res.ServiceAccounts, Namespace: set.Namespace, Name: set.Spec.Template.Spec.ServiceAccountName}
		if key.Name == "" || key.Name == resource.DefaultAccount || !w.NamespaceActive(set.Namespace) || seen[key] {
			continue
		}
		seen[key] = true
		complete = planAccount(w, p, key.Namespace, key.Name) && complete
	}
	if complete {
		op := fsm.Op{Verb: fsm.Create, Key: resource.PodTokensKey, UID: string(resource.NewUID(w.Rand)), Data: []byte("since every server and node can")}
		p.Add((&plan.Change{}).AddOp(op))
	}
	return nil
}

//go:build linux

package outages

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/resource"
)

// mutation edits one field of an object, or deletes the object. It knows nothing of the findings' rules.
type mutation struct {
	what string
	// edited is nil for a deletion.
	original, edited *unstructured.Unstructured
	// restart is the application whose pods must start again before the mutation does harm, or "".
	restart string
	// node is set for a fault of that machine, which has no object.
	node     string
	do, undo func(*machine)
}

// machineFaults hit the node of the site's pods, or that of its database.
func machineFaults(node string) []mutation {
	cordon := func(m *machine) { m.lab.sheepctl("drain", m.name) }
	uncordon := func(m *machine) { m.lab.sheepctl("uncordon", m.name) }
	return []mutation{
		{what: "a power cut", node: node, do: (*machine).cutPower, undo: (*machine).powerOn},
		{what: "a shutdown", node: node, do: (*machine).shutDown, undo: (*machine).powerOn},
		{what: "a drain", node: node, do: cordon, undo: uncordon},
	}
}

func (m mutation) subject() string {
	if m.node != "" {
		return "node/" + m.node
	}
	return strings.ToLower(m.original.GetKind()) + "/shop/" + m.original.GetName()
}

func (m mutation) String() string {
	return fmt.Sprintf("%s: %s, restart %q", m.subject(), m.what, m.restart)
}

func mutationsOf(original *unstructured.Unstructured) []mutation {
	all := []mutation{{what: "deleted", original: original}}
	scratch := original.DeepCopy()
	var visit func(path string, value any, set func(any))
	visit = func(path string, value any, set func(any)) {
		var others []any
		switch v := value.(type) {
		case map[string]any:
			for _, key := range slices.Sorted(maps.Keys(v)) {
				visit(path+"."+key, v[key], func(to any) { v[key] = to })
			}
		case []any:
			for i := range v {
				visit(fmt.Sprint(path, ".", i), v[i], func(to any) { v[i] = to })
			}
		case string:
			others = []any{v + "x", "false"} // as a command, that one crashes
		case int64:
			others = []any{int64(0), v + 1}
		}
		for _, other := range others {
			set(other)
			all = append(all, mutation{what: fmt.Sprint(path, "=", other), original: original, edited: scratch.DeepCopy()})
			set(value)
		}
	}
	for _, part := range []string{"spec", "data", "stringData"} {
		visit(part, scratch.Object[part], nil)
	}
	return all
}

// shop is a lab with testdata/shop.yaml, and with bystanders on the node west.
type shop struct {
	*cell
	client  dynamic.Interface
	objects []*unstructured.Unstructured
}

func withShop(t *testing.T, use func(*shop)) {
	manifest, err := os.ReadFile("testdata/shop.yaml")
	if err != nil {
		t.Fatal(err)
	}
	emptyPools()
	synctest.Test(t, func(t *testing.T) {
		l, stop := newLab(t)
		defer stop()
		l.obstacles = &obstacles{l, resource.NewDecoder(0)}
		l.start(1)
		s := &shop{cell: &cell{lab: l, column: column{members: 1}}, client: dynamic.NewForConfigOrDie(l.cluster.Config)}
		l.create(object("v1", "Namespace", "", "shop", "") + bystander("cache") + bystander("wiki") +
			object("v1", "ConfigMap", "shop", "notes", "data: {text: a}"))
		for text := range strings.SplitSeq(string(manifest), "---\n") {
			o := &unstructured.Unstructured{}
			l.must(yaml.Unmarshal([]byte(text), o))
			l.must(s.put(o))
			s.objects = append(s.objects, o)
		}
		l.await("the application works", func() bool { return !s.suffers() })
		l.every(visitPeriod, s.observe)
		time.Sleep(lastingTime)
		s.began = time.Now()
		use(s)
	})
}

func bystanderService(name string) string {
	return object("v1", "Service", "shop", name, "spec: {selector: {app: "+name+"}, ports: [{port: 6379}]}")
}

func bystander(name string) string {
	return bystanderService(name) + object("apps/v1", "Deployment", "shop", name, fmt.Sprintf(`spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: %s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      automountServiceAccountToken: false
      nodeSelector: {kubernetes.io/hostname: west}
      containers: [{name: main, image: "other:1", command: [serve]}]`, name))
}

func (s *shop) resourceOf(o *unstructured.Unstructured) dynamic.ResourceInterface {
	plural, _ := meta.UnsafeGuessKindToResource(o.GroupVersionKind())
	return s.client.Resource(plural).Namespace("shop")
}

// put creates or patches an object.
func (s *shop) put(o *unstructured.Unstructured) error {
	patch, err := o.MarshalJSON()
	s.must(err)
	_, err = s.resourceOf(o).Patch(s.Context(), o.GetName(), types.MergePatchType, patch, metav1.PatchOptions{})
	if apierrors.IsNotFound(err) {
		_, err = s.resourceOf(o).Create(s.Context(), o, metav1.CreateOptions{})
	}
	return err
}

func (s *shop) patchDeployment(name, patch string) {
	deployments := s.api.AppsV1().Deployments("shop")
	_, err := deployments.Patch(s.Context(), name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{})
	s.must(err)
}

// restart is `rollout restart` for the site, and deletes the pod of the database.
func (s *shop) restart(app string) {
	switch app {
	case "web":
		const patch = `{"spec":{"template":{"metadata":{"annotations":{"kubectl.kubernetes.io/restartedAt":%q}}}}}`
		s.patchDeployment(app, fmt.Sprintf(patch, time.Now().Format(time.RFC3339Nano)))
	case "db":
		s.deletePods(app)
	}
}

func (s *shop) deletePods(app string) {
	selector := metav1.ListOptions{LabelSelector: "app=" + app}
	s.must(s.api.CoreV1().Pods("shop").DeleteCollection(s.Context(), metav1.DeleteOptions{}, selector))
}

func (s *shop) mutate(m mutation) (err error) {
	if m.node != "" {
		m.do(s.machine(m.node))
	} else if m.edited == nil {
		err = s.resourceOf(m.original).Delete(s.Context(), m.original.GetName(), metav1.DeleteOptions{})
	} else {
		err = s.put(m.edited)
	}
	if err == nil && m.restart != "" {
		time.Sleep(time.Second)
		s.restart(m.restart)
	}
	return err
}

func (s *shop) repair(m mutation) {
	if m.node != "" {
		m.undo(s.machine(m.node))
	} else {
		s.must(s.put(m.original))
	}
	time.Sleep(time.Second)
	s.restart(m.restart)
	if m.node == "" && m.original.GetKind() == "StatefulSet" { // which does not replace a pod that has never been ready
		s.restart("db")
	}
	time.Sleep(harmTime / 2)
	s.await("the application works after "+m.String(), func() bool { return !s.suffers() })
}

// harmTime is longer than a restart of the pods takes.
const harmTime = 8 * time.Second

// harmfulMutations tries all mutations, and returns those that take the site down, by object.
func (s *shop) harmfulMutations() (byObject [][]mutation) {
	for _, o := range s.objects {
		restarts := []string{"", "web", "db"}
		if o.GroupVersionKind().Group != "" || o.GetKind() == "Service" { // these need no restart
			restarts = restarts[:1]
		}
		var harmful []mutation
		for _, m := range mutationsOf(o) {
			for _, m.restart = range restarts {
				err := s.mutate(m)
				if apierrors.IsInvalid(err) {
					continue
				}
				s.must(err)
				time.Sleep(harmTime)
				if s.isDown() {
					harmful = append(harmful, m)
				}
				s.repair(m)
			}
		}
		if len(harmful) > 0 {
			byObject = append(byObject, harmful)
		}
	}
	return byObject
}

package imports

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/fsm"
)

const web = "cluster.local/shop/web"

// lab is a Service over a real store, with the namespace shop and one node that only lists and removes images.
type lab struct {
	*Service
	t       *testing.T
	index   uint64
	onNode  []string
	uses    map[string]imported.Use // that the node was told
	idle    map[string]time.Duration
	collect func(context.Context) error
}

func newLab(t *testing.T) *lab {
	l := &lab{t: t, uses: map[string]imported.Use{}, idle: map[string]time.Duration{}}
	l.Service = &Service{
		Store: fsm.New(fsm.DefaultConfig()), Decoder: resource.NewDecoder(1 << 20), Consensus: l, Agents: l.agent, Logger: hclog.NewNullLogger(),
	}
	collection := l.Collection(1)
	l.collect = func(ctx context.Context) error {
		_, err := collection.Reconcile(ctx)
		return err
	}
	l.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "first"}})
	l.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", UID: "n"}, Status: corev1.NodeStatus{
		NodeInfo: corev1.NodeSystemInfo{ContainerRuntimeVersion: nodefeature.RuntimeVersion()},
		Images:   []corev1.ContainerImage{{Names: []string{build("0")}}},
	}})
	return l
}

func (*lab) Leadership() (uint64, bool)      { return 1, true }
func (*lab) ReadIndex(context.Context) error { return nil }
func (*lab) Now() time.Time                  { return time.Now() }

func (l *lab) Forward(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	return l.HandleForwarded(ctx, req), nil
}

func (l *lab) Propose(_ context.Context, cmd fsm.Command) (fsm.Result, error) {
	l.index++
	entry := &raft.Log{Index: l.index, Term: 1, Type: raft.LogCommand, Data: fsm.EncodeEntry([]fsm.Command{cmd})}
	return l.Store.Apply(entry).([]fsm.Result)[0], nil
}

func (l *lab) agent(r *http.Request) (*http.Response, error) {
	var response any
	if r.URL.Path == imported.PathUses {
		l.must(json.NewDecoder(r.Body).Decode(&l.uses))
	} else if r.URL.Path == imported.PathRemove {
		names := r.URL.Query()[wire.ImageParamName]
		l.onNode = slices.DeleteFunc(l.onNode, func(name string) bool { return slices.Contains(names, name) })
		response = names
	} else {
		var held []imported.Held
		for _, name := range l.onNode {
			held = append(held, imported.Held{ID: imported.ID{Name: name}, Use: l.uses[name], Idle: cmp.Or(l.idle[name], math.MaxInt64)})
		}
		response = held
	}
	body, err := json.Marshal(response)
	return &http.Response{Body: io.NopCloser(bytes.NewReader(body))}, err
}

func (l *lab) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) apply(op fsm.Op) {
	l.t.Helper()
	if result, _ := l.Propose(l.t.Context(), fsm.Command{Term: 1, Ops: []fsm.Op{op}}); result.Code != fsm.OK {
		l.t.Fatalf("%s: %+v", op.Key, result)
	}
}

func (l *lab) put(obj runtime.Object) fsm.Key {
	l.t.Helper()
	op, err := resource.CreateOp(obj)
	l.must(err)
	l.apply(op)
	return op.Key
}

func (l *lab) delete(key fsm.Key) { l.apply(resource.DeleteOp(l.Store.View().Get(key))) }

func digest(version string) string { return fmt.Sprintf("sha256:%064s", version) }
func build(version string) string  { return web + "@" + digest(version) }

// release stores the build of a version, and gives it a tag.
func (l *lab) release(tag, version string, overwrite bool) error {
	catalog, err := Catalog(l.Decoder, l.Store.View(), "shop")
	l.must(err)
	stored := change{Namespace: "shop", UID: catalog.UID, Stored: &imported.Item{Repository: web, Digest: digest(version)}}
	l.must(l.planRemovals(l.t.Context(), &stored, 1, nil))
	if _, err := l.forward(l.t.Context(), stored); err != nil {
		return err
	}
	if !slices.Contains(l.onNode, build(version)) {
		l.onNode = append(l.onNode, build(version))
	}
	r := imported.Release{Tags: map[string]string{web + ":" + tag: digest(version)}, Overwrite: overwrite}
	_, err = l.Tag(l.t.Context(), l.Store.View(), "shop", "ci", r)
	return err
}

// want takes TAG=VERSION for each image.
func (l *lab) want(when, want string) {
	l.t.Helper()
	list, err := l.List(l.Store.View(), "shop")
	l.must(err)
	var got []string
	for _, i := range list {
		got = append(got, i.Tag+"="+strings.TrimLeft(strings.TrimPrefix(i.Digest, "sha256:"), "0"))
	}
	if strings.Join(got, " ") != want {
		l.t.Fatalf("%s: the images are %q, want %q", when, got, want)
	}
}

// wait runs the collection twice an hour.
func (l *lab) wait(d time.Duration) {
	l.t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(30 * time.Minute) {
		l.must(l.collect(l.t.Context()))
	}
}

func named(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name)}
}

func template(image string) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{Spec: corev1.PodSpec{Containers: []corev1.Container{{Image: image}}}}
}

func runningPod(image, version string) *corev1.Pod {
	status := corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{ImageID: build(version)}}}
	return &corev1.Pod{ObjectMeta: named("web"), Spec: template(image).Spec, Status: status}
}

func TestMovingATagInUseNeedsOverwrite(t *testing.T) {
	l := newLab(t)
	l.must(errors.Join(l.release("v1", "1", false), l.release("v1", "2", false), l.release("v10", "3", false)))
	pod := l.put(runningPod(web+":v10", "3"))
	l.must(errors.Join(l.release("v1", "1", false), l.release("v10", "3", false)))
	if err := l.release("v10", "2", false); !apierrors.IsConflict(err) || !strings.Contains(err.Error(), "pod/web") {
		t.Fatalf("a move without the flag: %v", err)
	}
	l.want("after a refusal", "v1=1 v10=3 =2")
	l.must(l.release("v10", "2", true))
	l.want("after a move", "v1=1 v10=2 =3")
	for _, names := range [][]string{{web + ":v1", web + ":v10"}, {build("3")}, {web + ":v1", web + ":none"}, {"cluster.local/bank/web:v1"}} {
		if err := l.Remove(t.Context(), l.Store.View(), "shop", names); !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
			t.Errorf("remove %v: %v", names, err)
		}
	}
	l.want("after refused removals", "v1=1 v10=2 =3")
	l.delete(pod)
	l.must(l.Remove(t.Context(), l.Store.View(), "shop", []string{web + ":v1", build("3")}))
	if l.want("after a removal", "v10=2"); !slices.Equal(l.onNode, []string{build("2")}) {
		t.Errorf("the node has %v", l.onNode)
	}
	unsent := imported.Release{Tags: map[string]string{web + ":v9": digest("9")}}
	if _, err := l.Tag(t.Context(), l.Store.View(), "shop", "ci", unsent); !apierrors.IsConflict(err) {
		t.Errorf("a tag for a digest alone: %v", err)
	}
}

// fill gives the catalog the tags v0 and up, each with a build of its own. v0 is the oldest.
func (l *lab) fill(count int) (tags []string) {
	full := imported.Catalog{UID: "first"}
	for i := range count {
		date := time.Now().Add(time.Duration(i-1000) * time.Hour)
		full.Items = append(full.Items, imported.Item{Repository: web, Tag: fmt.Sprint("v", i), Digest: digest(fmt.Sprint("f", i)), Imported: date})
		l.onNode = append(l.onNode, build(fmt.Sprint("f", i)))
		tags = append(tags, fmt.Sprint(web, ":v", i))
	}
	cmd, err := store(l.Store.View(), "shop", full)
	l.must(err)
	l.apply(cmd.Ops[0])
	return tags
}

func TestFullCatalogDropsTheUnusedImageThatRanLongestAgo(t *testing.T) {
	l := newLab(t)
	l.fill(maxItems)
	l.put(&corev1.ConfigMap{ObjectMeta: named("weekly"), Data: map[string]string{"image": web + ":v0"}})
	l.idle[build("f1")] = time.Hour
	l.must(errors.Join(l.release("new", "1", false), l.release("alias", "1", false)))
	catalog := l.savedCatalog().Catalog
	for tag, want := range map[string]bool{"v0": true, "v1": true, "v2": false, "v3": false, "v4": true, "new": true, "alias": true} {
		if _, found := catalog.Find(imported.Name{Repository: web, Tag: tag}); found != want {
			t.Errorf("the catalog has %s: %t, want %t", tag, found, want)
		}
	}
}

func TestFullCatalogKeepsWhatIsInUse(t *testing.T) {
	l := newLab(t)
	l.put(&corev1.ConfigMap{ObjectMeta: named("all"), Data: map[string]string{"images": strings.Join(l.fill(maxItems), "\n")}})
	for _, version := range []string{"f1", "2"} {
		if err := l.release("more", version, false); !apierrors.IsForbidden(err) {
			t.Errorf("version %s: %v", version, err)
		}
	}
}

func helmSecret(t *testing.T, image string) *corev1.Secret {
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, err := fmt.Fprintf(w, `{"manifest":"image: %s\n"}`, image)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	data := map[string][]byte{"release": base64.StdEncoding.AppendEncode(nil, packed.Bytes())}
	return &corev1.Secret{ObjectMeta: named(helmSecretPrefix + "web.v1"), Data: data}
}

func withContainer(c corev1.Container) *appsv1.Deployment {
	spec := corev1.PodSpec{Containers: []corev1.Container{c}}
	return &appsv1.Deployment{ObjectMeta: named("web"), Spec: appsv1.DeploymentSpec{Template: corev1.PodTemplateSpec{Spec: spec}}}
}

func TestCustomObjectNamesAnImageInSeveralFields(t *testing.T) {
	for spec, want := range map[string]string{
		`{"image":"cluster.local/shop/web:v1"}`:                                      "v1",
		`{"image":{"repository":"cluster.local/shop/web","tag":"v1"}}`:               "v1 latest",
		`{"registry":"cluster.local","repository":"shop/web","tag":42,"replicas":1}`: "42 latest",
		`{"hub":"cluster.local/shop/","jobs":[{"image":"web:v10"}]}`:                 "v10",
		`{"repository":"cluster.local/shop/webapp","tag":"v1","a":"web"}`:            "",
	} {
		obj := &resource.Custom{ObjectMeta: metav1.ObjectMeta{Generation: 1}}
		if err := json.Unmarshal([]byte(`{"spec":`+spec+`}`), &obj.Content); err != nil {
			t.Fatal(err)
		}
		tags := slices.DeleteFunc([]string{"v1", "v10", "1", "42", "latest"}, func(tag string) bool {
			return !mentionsOf(obj).has(imported.Name{Repository: web, Tag: tag})
		})
		if got := strings.Join(tags, " "); got != want {
			t.Errorf("%s names the tags %q, want %q", spec, got, want)
		}
	}
}

func TestCustomObjectsWithoutANamespaceCountAsUses(t *testing.T) {
	l := newLab(t)
	l.must(errors.Join(l.release("v1", "1", false), l.release("v2", "2", false)))
	for name, c := range map[string]struct{ namespace, tag string }{"templates.ci.test": {"", "v1"}, "runs.ci.test": {"blog", "v2"}} {
		definition := fsm.Key{Resource: "customresourcedefinitions.apiextensions.k8s.io", Name: name}
		l.apply(fsm.Op{Verb: fsm.Create, Key: definition, UID: name, Data: []byte("{}")})
		obj := &resource.Custom{ObjectMeta: metav1.ObjectMeta{Namespace: c.namespace, Name: "weekly"}}
		obj.APIVersion, obj.Kind = "ci.test/v1", "Template"
		obj.Content = map[string]any{"spec": map[string]any{"image": web + ":" + c.tag}}
		data, err := resource.Encode(obj)
		l.must(err)
		l.apply(fsm.Op{Verb: fsm.Create, Key: fsm.Key{Resource: name, Namespace: c.namespace, Name: "weekly"}, UID: c.tag, Data: data})
	}
	used, err := usesIn(l.Decoder, l.Store.View(), "shop", l.savedCatalog().Catalog)
	l.must(err)
	if got, want := fmt.Sprint(used), "map["+web+":v1:[one of templates.ci.test]]"; got != want {
		t.Errorf("the uses are %s, want %s", got, want)
	}
}

func TestExportOfTheCurrentBuildSkipsAnOutdatedNode(t *testing.T) {
	l := newLab(t)
	l.onNode = []string{"docker.io/library/web:1"}
	record := metav1.ObjectMeta{Namespace: importlist.RecordKey.Namespace, Name: importlist.RecordKey.Name, UID: "record"}
	export := func(current bool) error {
		_, _, err := l.ExportFrom(t.Context(), "n", "web:1", current)
		return err
	}
	l.must(export(true)) // an import on the node itself is in no record
	l.put(&corev1.ConfigMap{ObjectMeta: record, Data: map[string]string{wire.ImportRecordKey: l.onNode[0] + "@" + digest("2")}})
	if err := export(true); !apierrors.IsConflict(err) {
		t.Errorf("a node that has missed the last import: %v", err)
	}
	l.must(export(false))
}

func TestCollectionKeepsWhatIsNamed(t *testing.T) {
	const image = web + ":v1"
	volume := corev1.Volume{VolumeSource: corev1.VolumeSource{Image: &corev1.ImageVolumeSource{Reference: image}}}
	patch := runtime.RawExtension{Raw: []byte(`{"image":"` + image + `"}`)}
	job := batchv1.JobTemplateSpec{Spec: batchv1.JobSpec{Template: template(image)}}
	for name, user := range map[string]runtime.Object{
		"a pod":            runningPod(image, "1"),
		"a digest":         &appsv1.Deployment{ObjectMeta: named("web"), Spec: appsv1.DeploymentSpec{Template: template(build("1"))}},
		"an image volume":  &corev1.Pod{ObjectMeta: named("web"), Spec: corev1.PodSpec{Volumes: []corev1.Volume{volume}}},
		"a kept revision":  &appsv1.ReplicaSet{ObjectMeta: named("web"), Spec: appsv1.ReplicaSetSpec{Template: template(image)}},
		"a CronJob":        &batchv1.CronJob{ObjectMeta: named("web"), Spec: batchv1.CronJobSpec{JobTemplate: job}},
		"a set's revision": &appsv1.ControllerRevision{ObjectMeta: named("web"), Data: patch},
		"Helm's revision":  helmSecret(t, image),
		"a variable":       withContainer(corev1.Container{Env: []corev1.EnvVar{{Name: "JOB_IMAGE", Value: image}}}),
		"an argument":      withContainer(corev1.Container{Args: []string{"--image=docker://" + image}}),
		"a ConfigMap":      &corev1.ConfigMap{ObjectMeta: named("web"), Data: map[string]string{"job": `{"run":"x\n` + image + `"}`}},
		"a Secret":         &corev1.Secret{ObjectMeta: named("web"), Data: map[string][]byte{"IMAGE": []byte(image)}},
		"two lines":        &corev1.ConfigMap{ObjectMeta: named("web"), Data: map[string]string{"a": "repository: " + web + "\ntag: v1"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLab(t)
				l.onNode = []string{"docker.io/library/admin:1"}
				l.must(errors.Join(l.release("v1", "1", false), l.release("v", "2", false), l.release("v10", "3", false)))
				key := l.put(user)
				l.wait(time.Hour)
				want := map[string]imported.Use{build("1"): imported.Kept, build("2"): imported.Unused, build("3"): imported.Unused}
				if !maps.Equal(l.uses, want) {
					t.Errorf("the node was told %v, want %v", l.uses, want)
				}
				l.delete(key)
				l.wait(orphanTime + 24*time.Hour)
				if l.want("long after the last use", "v=2 v1=1 v10=3"); len(l.onNode) != 4 || l.uses[build("1")] != imported.Unused {
					t.Errorf("the node has %v, and was told %v", l.onNode, l.uses)
				}
			})
		})
	}
}

func TestCatalogForgetsAnUnusedImageThatNoNodeHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		l.must(errors.Join(l.release("v1", "1", false), l.release("v2", "2", false), l.release("v3", "3", false)))
		l.put(runningPod(web+":v1", "1"))
		l.onNode = []string{build("3")}
		silent := l.put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "silent", UID: "silent"}})
		l.wait(orphanTime + time.Hour)
		l.want("while a node may have it", "v1=1 v2=2 v3=3")
		l.delete(silent)
		l.wait(orphanTime + time.Hour)
		l.want("a week later", "v1=1 v3=3")
	})
}

func TestOnlyARestoreInheritsImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, key := newLab(t), fsm.Key{Resource: "namespaces", Name: "shop"}
		l.must(l.release("v1", "1", false))
		l.delete(key)
		l.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "stranger"}})
		l.want("in a later namespace", "")
		l.delete(key)
		l.wait(6 * 24 * time.Hour)
		origin := map[string]string{volumebackup.AnnotationRestoredFrom: "namespace/first"}
		l.put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "restored", Annotations: origin}})
		l.wait(time.Hour)
		if l.want("after a restore", "v1=1"); len(l.onNode) != 1 {
			t.Fatalf("the node has %v", l.onNode)
		}
		l.delete(key)
		l.wait(orphanTime + 2*time.Hour)
		if l.Store.View().Get(keyOf("shop")) != nil || len(l.onNode) > 0 {
			t.Errorf("a week after the deletion, the catalog is there, or the node has %v", l.onNode)
		}
	})
}

func TestPlanSkipsAnOutdatedAgent(t *testing.T) {
	old := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "old"}}
	old.Status.NodeInfo.ContainerRuntimeVersion = "shepherd://0.10.0"
	targets, err := targetsOf(imported.Release{}, []*corev1.Node{old})
	if err != nil || !strings.Contains(targets[0].Problem, "earlier release") {
		t.Errorf("%+v, %v", targets, err)
	}
}

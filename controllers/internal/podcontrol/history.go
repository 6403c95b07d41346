package podcontrol

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"maps"
	"math"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/rand"
	kjson "sigs.k8s.io/json"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// RevisionLabel is on each ControllerRevision, and on the pods that were made of it.
const RevisionLabel = appsv1.ControllerRevisionHashLabelKey

// History keeps the former pod templates of DaemonSets and StatefulSets in ControllerRevisions.
type History struct {
	*plan.World
	plan.Owned[*appsv1.ControllerRevision]
}

// NewHistory returns the history for one pass.
func NewHistory(w *plan.World) *History {
	return &History{w, plan.NewOwned[*appsv1.ControllerRevision](w, res.ControllerRevisions)}
}

// List returns the revisions of an owner, oldest first.
func (r *History) List(owner plan.Object) []*appsv1.ControllerRevision {
	own := r.By(owner)
	slices.SortStableFunc(own, func(a, b *appsv1.ControllerRevision) int { return cmp.Compare(a.Revision, b.Revision) })
	return own
}

// Sync returns the owner's latest revision, if that has the template. If not, it returns
// the changes that lead there; plan again afterwards. A template that was used before gets
// its old revision back, under a new number: pods of it need not be replaced.
func (r *History) Sync(owner plan.Object, template *corev1.PodTemplateSpec, selector labels.Selector) (*appsv1.ControllerRevision, []*plan.Change) {
	var changes []*plan.Change
	for _, orphan := range r.Orphans(owner, selector) {
		if orphan.DeletionTimestamp == nil && selector.Matches(labels.Set(orphan.Labels)) {
			adopted := orphan.DeepCopy()
			plan.SetController(adopted, owner)
			changes = append(changes, (&plan.Change{}).IfLive(owner).Update(orphan, adopted))
		}
	}
	if len(changes) > 0 {
		return nil, changes
	}
	patch, err := templatePatch(template)
	if err != nil {
		return nil, []*plan.Change{{Err: plan.ObjectError(owner, err)}}
	}
	own := r.List(owner)
	number := int64(1)
	if len(own) > 0 {
		last := own[len(own)-1]
		if last.Revision == math.MaxInt64 && (last.DeletionTimestamp != nil || !sameRevision(last, patch, template)) {
			return nil, []*plan.Change{(&plan.Change{}).Delete(last, r.Now)} // written by a client, and none could follow it
		}
		number = last.Revision + 1
	}
	for i, revision := range slices.Backward(own) {
		switch {
		case revision.DeletionTimestamp != nil || !sameRevision(revision, patch, template):
		case i == len(own)-1:
			return revision, nil
		default:
			renumbered := revision.DeepCopy()
			renumbered.Revision = number
			return nil, []*plan.Change{(&plan.Change{}).IfLive(owner).Update(revision, renumbered)}
		}
	}
	return nil, []*plan.Change{r.create(owner, template, patch, number)}
}

// create plans a new revision. Its name is a hash of the template, and the next free one if
// another template has that name.
func (r *History) create(owner plan.Object, template *corev1.PodTemplateSpec, patch []byte, number int64) *plan.Change {
	revision := &appsv1.ControllerRevision{
		ObjectMeta: metav1.ObjectMeta{Namespace: owner.GetNamespace(), Annotations: maps.Clone(owner.GetAnnotations())},
		Data:       runtime.RawExtension{Raw: patch}, Revision: number,
	}
	delete(revision.Annotations, corev1.LastAppliedConfigAnnotation)
	for collisions := int32(0); ; collisions++ {
		hash, err := TemplateHash(template, &collisions)
		if err != nil {
			return &plan.Change{Err: plan.ObjectError(owner, err)}
		}
		revision.Name = owner.GetName()[:min(len(owner.GetName()), 240)] + "-" + hash
		if r.View.Get(fsm.Key{Resource: res.ControllerRevisions, Namespace: revision.Namespace, Name: revision.Name}) == nil {
			revision.Labels = WithLabel(template.Labels, RevisionLabel, hash)
			break
		}
	}
	plan.SetController(revision, owner)
	r.PrepareForCreate(revision)
	return (&plan.Change{}).IfNamespaceActive(revision.Namespace).IfLive(owner).Create(revision)
}

// Truncate deletes the oldest revisions beyond the limit. Those in use do not count.
func (r *History) Truncate(owner plan.Object, limit int32, used func(*appsv1.ControllerRevision) bool) *plan.Change {
	c := &plan.Change{}
	unused := slices.DeleteFunc(slices.Clone(r.List(owner)), used)
	for _, revision := range unused[:max(0, len(unused)-int(limit))] {
		c.Delete(revision, r.Now)
	}
	if len(c.Ops) > 0 {
		c.IfUnchanged(owner)
	}
	return c
}

// templatePatch is what a revision holds: the strategic merge patch that gives its owner
// this template. kubectl rollout history and undo read it.
func templatePatch(template *corev1.PodTemplateSpec) ([]byte, error) {
	text, err := json.Marshal(template)
	if err != nil {
		return nil, err
	}
	var fields map[string]any
	if err := json.Unmarshal(text, &fields); err != nil {
		return nil, err
	}
	fields["$patch"] = "replace"
	return json.Marshal(map[string]any{"spec": map[string]any{"template": fields}})
}

// RevisionTemplate decodes the template of a revision. A client may have written it, so its decoded
// size is estimated first.
func RevisionTemplate(revision *appsv1.ControllerRevision) (*corev1.PodTemplateSpec, error) {
	var data struct {
		Spec struct {
			Template *corev1.PodTemplateSpec `json:"template"`
		} `json:"spec"`
	}
	err := resource.WeighJSON(revision.Data.Raw, &data)
	if err == nil {
		err = kjson.UnmarshalCaseSensitivePreserveInts(revision.Data.Raw, &data) // as in the estimate
	}
	if err != nil {
		return nil, plan.ObjectError(revision, err)
	}
	if data.Spec.Template == nil {
		return nil, plan.ObjectError(revision, fmt.Errorf("it holds no pod template"))
	}
	return data.Spec.Template, nil
}

// sameRevision compares the templates themselves if the texts differ: another version of
// this program may write the same template in another way.
func sameRevision(revision *appsv1.ControllerRevision, patch []byte, template *corev1.PodTemplateSpec) bool {
	if bytes.Equal(revision.Data.Raw, patch) {
		return true
	}
	old, err := RevisionTemplate(revision)
	return err == nil && SameTemplate(old, template)
}

// TemplateHash is a name for a pod template. Another number of collisions gives another
// name.
func TemplateHash(template *corev1.PodTemplateSpec, collisions *int32) (string, error) {
	data, err := template.Marshal()
	if err != nil {
		return "", err
	}
	sum := fnv.New32a()
	sum.Write(data)
	if collisions != nil {
		sum.Write([]byte(strconv.Itoa(int(*collisions))))
	}
	return rand.SafeEncodeString(strconv.FormatUint(uint64(sum.Sum32()), 10)), nil
}

// SameTemplate compares pod templates without the hash label.
func SameTemplate(a, b *corev1.PodTemplateSpec) bool {
	strip := func(t *corev1.PodTemplateSpec) *corev1.PodTemplateSpec {
		if _, ok := t.Labels[appsv1.DefaultDeploymentUniqueLabelKey]; !ok {
			return t
		}
		stripped := *t
		stripped.Labels = maps.Clone(t.Labels)
		delete(stripped.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
		return &stripped
	}
	a, b = strip(a), strip(b)
	return plan.SameBytes(a, b) || apiequality.Semantic.DeepEqual(a, b)
}

// WithLabel returns a copy of the labels with one more.
func WithLabel(labels map[string]string, key, text string) map[string]string {
	labels = maps.Clone(labels)
	if labels == nil {
		labels = map[string]string{}
	}
	labels[key] = text
	return labels
}

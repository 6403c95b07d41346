package nsrestore

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/util/retry"

	"github.com/shepherd-project/shepherd/fsm"
)

// fieldManager owns an object's fields from its creation until finish gives them back to their managers.
// So it also marks the objects that an interrupted run has left unfinished.
const fieldManager = "sheepctl-restore"

var errHeldBack = errors.New("it is held back")

func isUnfinished(u *unstructured.Unstructured) bool {
	return u != nil && slices.ContainsFunc(u.GetManagedFields(), func(e metav1.ManagedFieldsEntry) bool {
		return e.Manager == fieldManager
	})
}

func isTransient(err error) bool {
	return apierrors.IsInternalError(err) || apierrors.IsServiceUnavailable(err) || apierrors.IsTimeout(err) ||
		apierrors.IsTooManyRequests(err) || errors.As(err, new(*url.Error))
}

func (r *Restore) client(o *object) dynamic.ResourceInterface {
	return r.Dynamic.Resource(o.gvr()).Namespace(o.GetNamespace())
}

func (r *Restore) readCluster(ctx context.Context) error {
	r.now = &cluster{
		objects: map[fsm.Key]*unstructured.Unstructured{}, listed: map[string]bool{}, unserved: map[string]bool{},
	}
	if err := r.listKinds(ctx, r.saved); err != nil {
		return err
	}
	var hasServices, hasClaims, needsCatalog bool
	for _, o := range r.saved.objects {
		if !r.saved.selects(o) {
			continue
		}
		hasServices = hasServices || o.resource == services
		if o.resource == claims {
			hasClaims = true
			needsCatalog = needsCatalog || r.saved.names(o) || r.now.objects[o.key()] == nil
		}
	}
	if hasServices {
		if err := r.readAddresses(ctx); err != nil {
			return err
		}
	}
	if !hasClaims && len(r.Only) > 0 && len(r.saved.selectedSets()) == 0 {
		return nil
	}
	if err := r.readCatalog(ctx); err != nil && needsCatalog {
		return err
	} else if err != nil { // it would only have named other claims
		fmt.Fprintln(r.Progress, "Warning:", err)
	}
	return r.readVolumes(ctx)
}

// listKinds reads the present objects of each kind that a backup has, once.
func (r *Restore) listKinds(ctx context.Context, saved *Saved) error {
	for _, o := range slices.Concat([]*object{saved.namespace}, saved.objects, saved.outside) {
		if r.now.listed[o.resource] {
			continue
		}
		r.now.listed[o.resource] = true
		list, err := r.client(o).List(ctx, metav1.ListOptions{})
		if apierrors.IsNotFound(err) {
			r.now.unserved[o.resource] = true
			continue
		}
		if err != nil {
			return fmt.Errorf("list %s: %w", o.resource, err)
		}
		for i := range list.Items {
			present := object{Unstructured: &list.Items[i], resource: o.resource}
			r.now.objects[present.key()] = present.Unstructured
		}
	}
	return nil
}

// writeStages goes on after a failure, which it leaves in the step.
func (r *Restore) writeStages(ctx context.Context, first, last stage) {
	for i, s := range r.steps {
		due := stageOf(s.object) >= first && stageOf(s.object) <= last && (s.writes() || s.data != nil)
		refused := s.err != nil && !isTransient(s.err) && !errors.Is(s.err, errHeldBack)
		if !due || refused || s.written || ctx.Err() != nil {
			continue
		}
		r.progress.say("restoring object %d of %d", i+1, len(r.steps))
		switch blocker := r.blockerOf(s); {
		case blocker != nil:
			s.err = fmt.Errorf("%w until %s is restored", errHeldBack, blocker)
		case s.data != nil:
			s.err = r.writeClaim(ctx, s)
		default:
			s.err = r.write(ctx, s, manifestOf(s.resource, s.Unstructured))
		}
		s.written = s.err == nil
	}
}

// blockerOf returns an object without which a step would do harm, or nil. A StatefulSet or an operator would
// make a blank claim or Secret, and pods would run without their NetworkPolicy.
func (r *Restore) blockerOf(s *step) *object {
	if stageOf(s.object) < stageHistory || stageOf(s.object) == stageLast {
		return nil
	}
	for _, earlier := range r.steps {
		if earlier.err == nil && earlier.problem == "" {
			continue
		}
		lacking := earlier.present == nil || earlier.present.GetDeletionTimestamp() != nil
		needed := false
		switch earlier.resource {
		case "networkpolicies.networking.k8s.io":
			needed = true
		case claims:
			needed = s.isCustom() || s.resource == statefulSets
		case "secrets":
			needed = s.isCustom()
		}
		if lacking && needed {
			return earlier.object
		}
	}
	return nil
}

// write creates or overwrites one object.
func (r *Restore) write(ctx context.Context, s *step, manifest *unstructured.Unstructured) error {
	var written *unstructured.Unstructured
	var err error
	if s.action == create {
		written, err = r.create(ctx, s, manifest)
	}
	if s.action == overwrite || apierrors.IsAlreadyExists(err) {
		err = retry.RetryOnConflict(retry.DefaultBackoff, func() (err error) {
			written, err = r.replace(ctx, s, manifest)
			return err
		})
	}
	if err != nil {
		return err
	}
	s.present, s.written = written, true
	r.now.objects[s.key()] = written
	return nil
}

func (r *Restore) create(
	ctx context.Context, s *step, manifest *unstructured.Unstructured,
) (*unstructured.Unstructured, error) {
	return r.send(s, manifest, func(m *unstructured.Unstructured, dryRun []string) (*unstructured.Unstructured, error) {
		return r.client(s.object).Create(ctx, m, metav1.CreateOptions{FieldManager: fieldManager, DryRun: dryRun})
	})
}

// replace also meets the objects that have appeared since the plan.
func (r *Restore) replace(
	ctx context.Context, s *step, manifest *unstructured.Unstructured,
) (*unstructured.Unstructured, error) {
	present, err := r.client(s.object).Get(ctx, s.GetName(), metav1.GetOptions{})
	switch {
	case err != nil:
		return nil, err
	case s.action == create && isUnfinished(present): // the response to an earlier attempt was lost
		return present, nil
	case !differs(&object{manifest, s.resource}, present):
		return present, nil
	case s.resource == claims, !r.Overwrite && !isBlankAccount(present):
		return nil, errors.New("another client has created it meanwhile")
	}
	manifest = manifest.DeepCopy()
	manifest.SetResourceVersion(present.GetResourceVersion())
	manifest.SetFinalizers(present.GetFinalizers())
	manifest.SetOwnerReferences(present.GetOwnerReferences())
	if s.resource == services {
		removeClusterIPs(manifest)
	}
	// Without the subresource status, an update would erase it, and a task that is done would run again.
	if status := present.Object["status"]; status != nil && s.isCustom() {
		manifest.Object["status"] = status
	}
	return r.send(s, manifest, func(m *unstructured.Unstructured, dryRun []string) (*unstructured.Unstructured, error) {
		return r.client(s.object).Update(ctx, m, metav1.UpdateOptions{FieldManager: fieldManager, DryRun: dryRun})
	})
}

func (r *Restore) finishAll(ctx context.Context) {
	for i, s := range r.steps {
		// The cluster tracks no fields of a very large object.
		untracked := s.written && s.action == create && len(s.present.GetManagedFields()) == 0
		pending := !s.written && s.err != nil && (s.writes() || s.data != nil)
		if pending || ctx.Err() != nil || !(untracked || isUnfinished(s.present)) {
			continue
		}
		r.progress.say("restoring the owners of object %d of %d", i+1, len(r.steps))
		s.err = r.finish(ctx, s)
		if isHistory(s.object) && apierrors.IsNotFound(s.err) { // its workload has pruned it
			s.err = nil
		}
	}
}

// finish gives an object its owners, under their new UIDs, and its fields their managers. Without the
// latter, the next server-side apply of Helm or Flux would meet conflicts, and prune nothing.
func (r *Restore) finish(ctx context.Context, s *step) error {
	managers, err := ManagersPatch(s.GetManagedFields())
	if err != nil {
		return err
	}
	var owners []metav1.OwnerReference
	for _, ref := range s.GetOwnerReferences() {
		owner := r.saved.byUID[ref.UID]
		if owner == nil {
			continue
		}
		present := r.now.objects[owner.key()]
		if present == nil && r.hasFailed(owner) {
			return nil // a later attempt finishes both
		}
		if present != nil && present.GetDeletionTimestamp() == nil {
			managers = bytes.ReplaceAll(managers, []byte(ref.UID), []byte(present.GetUID()))
			ref.UID = present.GetUID()
			owners = append(owners, ref)
		}
	}
	patches := [][]byte{managers}
	if len(owners) > 0 {
		patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"ownerReferences": owners}})
		if err != nil {
			return err
		}
		patches = [][]byte{patch, managers}
	}
	for _, patch := range patches {
		options := metav1.PatchOptions{FieldManager: fieldManager}
		patched, err := r.client(s.object).Patch(ctx, s.GetName(), types.MergePatchType, patch, options)
		if err != nil {
			return fmt.Errorf("restore its owners: %w", err)
		}
		s.present = patched
	}
	return nil
}

func (r *Restore) hasFailed(o *object) bool {
	return slices.ContainsFunc(r.steps, func(s *step) bool { return s.object == o && (s.err != nil || s.problem != "") })
}

// ManagersPatch returns the merge patch that gives an object's fields back to their saved managers. A
// creation cannot do that: it makes its client the manager of all fields.
func ManagersPatch(saved []metav1.ManagedFieldsEntry) ([]byte, error) {
	entries := slices.DeleteFunc(slices.Clone(saved), func(e metav1.ManagedFieldsEntry) bool {
		return e.Subresource == "status" || e.Manager == fieldManager
	})
	if len(entries) == 0 {
		entries = []metav1.ManagedFieldsEntry{{}} // this clears the list
	}
	return json.Marshal(map[string]any{"metadata": map[string]any{"managedFields": entries}})
}

package recorder

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/health/recorder/internal/record"
	"github.com/shepherd-project/shepherd/fsm"
)

// firstScanAge is the age up to which a new history records the revisions that exist already.
const firstScanAge = time.Minute

var workloadResources = map[string]string{
	"Deployment": "deployments.apps", "StatefulSet": "statefulsets.apps", "DaemonSet": "daemonsets.apps",
}

// rollouts reads ReplicaSets and ControllerRevisions. They outlast a rollout, so one that is over between two
// rounds, or during a failover, is found too. It is not safe for concurrent use.
type rollouts struct {
	numbers   map[string]int64 // by UID, as last read; a rollback gives an old object a new number
	lastRound time.Time        // zero before the first one
}

func (s *rollouts) follow(now time.Time, view *fsm.View, rec *record.Record) error {
	defer func() { s.lastRound = now }()
	rebased := view.Epoch() << fsm.EpochBits // a restore adds to all revisions
	scanned := rec.Scanned()
	if scanned != 0 {
		scanned += rebased
	}
	if s.numbers != nil && view.Revision() == scanned {
		return nil
	}
	begun, rejected, errs := s.scan(now, view, scanned)
	rec.FollowRollouts(now, view.Revision()-rebased, begun, func(w record.Workload) record.Progress {
		progress, err := progressOf(view, w)
		errs = errors.Join(errs, err)
		return progress
	})
	rec.RejectRollouts(rejected)
	return errs
}

// scan returns the revisions that are new since the store's revision scanned, and those that may have failed their
// trial since.
func (s *rollouts) scan(now time.Time, view *fsm.View, scanned uint64) (begun, rejected []record.Revision, errs error) {
	numbers := make(map[string]int64, len(s.numbers))
	var fresh []freshRevision
	for _, kind := range []string{"replicasets.apps", "controllerrevisions.apps"} {
		for o := range view.List(kind, "") {
			before, known := s.numbers[o.UID]
			if known && o.Modified <= scanned {
				numbers[o.UID] = before
				continue
			}
			revision, err := revisionOf(view, o)
			errs = errors.Join(errs, err)
			numbers[o.UID] = revision.Number
			if revision.Rejection != "" {
				rejected = append(rejected, revision)
			}
			switch {
			case revision.Number == 0, revision.Number == before, o.Modified <= scanned:
				continue
			case scanned == 0 && now.Sub(revision.Start) > firstScanAge:
				continue
			case o.Created <= scanned:
				s.markReused(now, &revision)
				revision.Unsure = !known
			case workloadPrecedes(view, revision.Workload, o):
				fresh = append(fresh, freshRevision{Revision: revision, created: o.Created})
				continue
			}
			begun = append(begun, revision)
		}
	}
	s.numbers = numbers
	return append(begun, s.markRollbacks(now, fresh)...), rejected, errs
}

// markReused dates a revision whose object is older than its rollout. The start must not be later than an outage
// that the rollout has caused. It is that of the user's change, unless the workload was paused until this round.
func (s *rollouts) markReused(now time.Time, revision *record.Revision) {
	revision.Reused = true
	switch {
	case revision.Given.IsZero():
		revision.Start = now
	case revision.Given.Before(s.lastRound):
		revision.Start = s.lastRound
	default:
		revision.Start = revision.Given.Truncate(time.Second) // as a creationTimestamp is
	}
}

// freshRevision is a revision whose object a controller has created since the last scan.
type freshRevision struct {
	record.Revision
	created uint64 // the store's revision at that creation
}

// workloadPrecedes is false for an object that its workload has adopted, as after a restore.
func workloadPrecedes(view *fsm.View, w record.Workload, o *fsm.Object) bool {
	owner := view.Get(fsm.Key{Resource: w.Resource, Namespace: w.Namespace, Name: w.Name})
	return owner != nil && owner.Created < o.Created
}

// markRollbacks finds the templates that were deployed, replaced and deployed again between two scans.
// Controllers create objects in the order of their numbers, so an object that is older than one with a lower
// number has got a new number since.
func (s *rollouts) markRollbacks(now time.Time, fresh []freshRevision) (revisions []record.Revision) {
	slices.SortStableFunc(fresh, func(a, b freshRevision) int { return cmp.Compare(a.Number, b.Number) })
	newest := map[string]uint64{} // by the workload's UID, the last creation among the lower numbers
	for _, f := range fresh {
		if f.created < newest[f.UID] {
			s.markReused(now, &f.Revision)
		}
		newest[f.UID] = max(newest[f.UID], f.created)
		revisions = append(revisions, f.Revision)
	}
	return revisions
}

// revisionOf returns the number 0 for an object that is no revision of a built-in workload.
func revisionOf(view *fsm.View, o *fsm.Object) (record.Revision, error) {
	obj, err := resource.Decode(o)
	meta, isObject := obj.(metav1.Object)
	if err != nil || !isObject {
		return record.Revision{}, err
	}
	owner := metav1.GetControllerOf(meta)
	if owner == nil || owner.APIVersion != "apps/v1" || workloadResources[owner.Kind] == "" {
		return record.Revision{}, nil
	}
	revision := record.Revision{Start: meta.GetCreationTimestamp().Time, Workload: record.Workload{
		Resource: workloadResources[owner.Kind], Namespace: o.Key.Namespace,
		Name: record.Line(owner.Name), UID: record.Line(string(owner.UID)),
	}}
	var content struct {
		Spec struct{ Template corev1.PodTemplateSpec }
	}
	switch obj := obj.(type) {
	case *appsv1.ReplicaSet:
		content.Spec.Template = obj.Spec.Template
		if text, numbered := obj.Annotations["deployment.kubernetes.io/revision"]; numbered {
			revision.Number, err = strconv.ParseInt(text, 10, 64)
			revision.Rejection = trial.RecordOf(obj.Annotations, revision.Number).Rejection()
		}
	case *appsv1.ControllerRevision:
		revision.Number = obj.Revision
		err = json.Unmarshal(obj.Data.Raw, &content)
	}
	if err != nil {
		return record.Revision{}, fmt.Errorf("read the revision of %s: %w", o.Key, err)
	}
	for _, container := range content.Spec.Template.Spec.Containers {
		revision.Images = append(revision.Images, container.Image)
	}
	given, err := authorOf(view, revision.Workload, content.Spec.Template)
	revision.User, revision.Given = given.User, given.Time
	return revision, err
}

// progressOf follows the rules of `kubectl rollout status`.
func progressOf(view *fsm.View, w record.Workload) (record.Progress, error) {
	o := view.Get(fsm.Key{Resource: w.Resource, Namespace: w.Namespace, Name: w.Name})
	if o == nil || o.UID != w.UID {
		return record.Progress{Ended: true, Detail: "the workload was deleted"}, nil
	}
	obj, err := resource.Decode(o)
	var current, complete, timedOut, onDelete bool
	switch obj := obj.(type) {
	case *appsv1.Deployment:
		status := obj.Status
		wanted := ptr.Deref(obj.Spec.Replicas, 1)
		current = status.ObservedGeneration >= obj.Generation
		complete = status.UpdatedReplicas >= max(wanted, status.Replicas) && status.AvailableReplicas >= wanted
		timedOut = slices.ContainsFunc(status.Conditions, func(c appsv1.DeploymentCondition) bool {
			return c.Type == appsv1.DeploymentProgressing && c.Reason == "ProgressDeadlineExceeded"
		})
	case *appsv1.StatefulSet:
		wanted := ptr.Deref(obj.Spec.Replicas, 1)
		var held int32
		if rolling := obj.Spec.UpdateStrategy.RollingUpdate; rolling != nil {
			held = ptr.Deref(rolling.Partition, 0)
		}
		current = obj.Status.ObservedGeneration >= obj.Generation
		complete = obj.Status.UpdatedReplicas >= wanted-held && obj.Status.ReadyReplicas >= wanted
		onDelete = obj.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType
	case *appsv1.DaemonSet:
		status := obj.Status
		current = status.ObservedGeneration >= obj.Generation
		complete = min(status.UpdatedNumberScheduled, status.NumberAvailable) >= status.DesiredNumberScheduled
		onDelete = obj.Spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType
	}
	switch {
	case !current:
	case complete:
		return record.Progress{Ended: true, Detail: "completed"}, nil
	case onDelete:
		return record.Progress{Ended: true, Detail: "only new pods get it, because the strategy is OnDelete"}, nil
	case timedOut:
		return record.Progress{Failed: true, Detail: "it exceeded its progress deadline"}, nil
	}
	return record.Progress{}, err
}

package nsrestore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/poll"
)

// Restore is one run of the command.
type Restore struct {
	Request
	Overwrite, DryRun bool
	// Timeout ends a wait in which nothing advances.
	Timeout time.Duration

	Backups       Backups
	Volumes       Volumes
	Core          coreclient.CoreV1Interface
	Dynamic       dynamic.Interface
	Out, Progress io.Writer

	saved   *Saved
	resumes bool
	// standing is the marker of an unfinished restore of the whole namespace, which Only leaves alone.
	standing string
	now      *cluster
	steps    []*step
	images   []imageStep
	// movesTags is as in imported.Restoration.
	movesTags bool
	apart     []string // the sets whose members get data of different instants
	progress  *progress
	missing   []string // what does not work afterwards
}

// Run prints the plan and carries it out. It fails unless all data is back and the workloads are ready.
func (r *Restore) Run(ctx context.Context) error {
	r.progress = newProgress(r.Progress)
	if err := r.prepare(ctx); err != nil {
		return fmt.Errorf("%w\nNothing was changed", err)
	}
	if r.DryRun {
		fmt.Fprintln(r.Out, "Dry run: nothing was changed.")
		return r.failures("this cannot be restored:")
	}
	works := r.resumes || hasWork(r.steps) || len(r.images) > 0
	if works {
		if err := r.apply(ctx); err != nil {
			return fmt.Errorf("%w\nThe restore is not complete: repeat the command to continue", err)
		}
	}
	if len(r.Only) == 0 {
		if err := r.prove(ctx); err != nil {
			return err
		}
	}
	heading := fmt.Sprintf("namespace %s is not fully restored. Correct this, and repeat the command:", r.Namespace)
	if err := errors.Join(ctx.Err(), r.failures(heading)); err != nil {
		return err
	}
	_, err := fmt.Fprintln(r.Out, r.summary(works))
	return err
}

func (r *Restore) summary(worked bool) string {
	deviates := func(s *step) bool {
		hasSavedData := s.data != nil || s.restoredEarlier
		return s.action == keep && s.note != "" && !hasSavedData
	}
	switch {
	case !worked:
		return "Nothing was changed, because nothing of that backup is missing. --at chooses an earlier one."
	case len(r.apart) > 0:
		return fmt.Sprintf("The objects and the data are back in namespace %s, but the members of %s were saved apart. "+
			"Check that they agree.", r.Namespace, strings.Join(r.apart, ", "))
	case len(r.Only) > 0:
		return fmt.Sprintf("Restored %s in namespace %s.", strings.Join(r.Only, ", "), r.Namespace)
	case slices.ContainsFunc(r.steps, deviates):
		return fmt.Sprintf("Namespace %s has all its objects again. Those that existed were kept as they are.", r.Namespace)
	}
	return fmt.Sprintf("Namespace %s is restored.", r.Namespace)
}

// prepare only reads.
func (r *Restore) prepare(ctx context.Context) error {
	namespace, err := r.awaitDeletion(ctx)
	if err != nil {
		return err
	}
	annotation := namespace.Annotations[annotationRestoring]
	namesNoBackup := r.wantsNewest() // choose takes over the request of an unfinished restore
	if err := r.choose(ctx, annotation); err != nil {
		return err
	}
	if err := r.readCluster(ctx); err != nil {
		return err
	}
	p := planner{saved: r.saved, now: r.now, req: r.Request, overwrite: r.Overwrite, resumes: r.resumes}
	p.measure = func(place volumemove.Place) int64 { return r.agents().Measure(ctx, place) }
	r.steps = p.plan()
	if r.resumes && namesNoBackup {
		if err := r.checkSuperseded(ctx, &p, annotation); err != nil {
			return err
		}
	}
	images, err := r.readImages(ctx)
	if err != nil {
		return fmt.Errorf("list the imported images: %w", err)
	}
	r.images = p.planImages(images)
	r.movesTags = p.movesTags()
	if r.resumes {
		fmt.Fprintln(r.Out, "Continuing a restore that is not complete.")
	}
	fmt.Fprintf(r.Out, "Plan for namespace %s, from %s:\n", r.Namespace, r.saved)
	if err := printPlan(r.Out, r.steps, r.images); err != nil {
		return err
	}
	warnings, err := p.checkDoubts(r.steps)
	if err != nil {
		return err
	}
	r.apart = p.setsApart(r.steps)
	for _, warning := range slices.Concat(warnings, statusWarning(createdBy(r.steps))) {
		fmt.Fprintln(r.Out, "Warning:", warning)
	}
	for _, note := range slices.Concat(p.ageNotes(r.steps), r.undoneRollouts(ctx)) {
		fmt.Fprintln(r.Out, "Note:", note+".")
	}
	return r.checkUnused(ctx)
}

// awaitDeletion returns the Namespace, or an empty one if there is none.
func (r *Restore) awaitDeletion(ctx context.Context) (namespace *corev1.Namespace, err error) {
	var failure error
	limited, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	err = poll.Until(limited, func(context.Context) (bool, error) {
		namespace, failure = r.Core.Namespaces().Get(ctx, r.Namespace, metav1.GetOptions{})
		if apierrors.IsNotFound(failure) {
			namespace, failure = &corev1.Namespace{}, nil
		}
		if failure != nil || namespace.DeletionTimestamp == nil {
			return true, nil
		}
		r.progress.say("waiting for the deletion of namespace %s to end", r.Namespace)
		return false, nil
	})
	if err != nil && ctx.Err() == nil {
		return nil, fmt.Errorf("namespace %s is still being deleted: `sheepctl describe namespace %[1]s` says why", r.Namespace)
	}
	return namespace, errors.Join(err, failure)
}

func (r *Restore) apply(ctx context.Context) error {
	if err := r.begin(ctx); err != nil {
		return fmt.Errorf("namespace %s: %w", r.Namespace, err)
	}
	r.writeImages(ctx)
	// A webhook that runs in this namespace refuses objects until its own pods are back.
	err := r.await(ctx, r.Timeout, func() (waiting []string, err error) {
		r.writeStages(ctx, stageSettings, stageClaims)
		if err := r.awaitVolumes(ctx); err != nil {
			return nil, err
		}
		r.writeStages(ctx, stageHistory, stageLast)
		r.finishAll(ctx)
		for _, s := range r.steps {
			if isTransient(s.err) {
				waiting = append(waiting, s.String()+" is refused for now")
			}
		}
		return waiting, ctx.Err()
	})
	if err != nil || !r.isFinished() || r.standing != "" {
		return err
	}
	done := map[string]any{annotationRestoring: nil}
	if len(r.Only) == 0 && r.steps[0].present.GetUID() != r.saved.namespace.GetUID() {
		done[volumebackup.AnnotationRestoredFrom] = "namespace/" + r.saved.namespace.GetUID()
	}
	return r.annotateNamespace(ctx, done)
}

// begin gives the Namespace its marker. A new one has that from the start.
func (r *Restore) begin(ctx context.Context) error {
	record, err := json.Marshal(marker{Request: r.Request, Chosen: r.saved.Name, Apart: r.apart})
	if err != nil {
		return err
	}
	if r.standing != "" {
		record = []byte(r.standing)
	}
	s := r.steps[0]
	if !s.writes() {
		return r.annotateNamespace(ctx, map[string]any{annotationRestoring: string(record)})
	}
	manifest := manifestOf(namespaces, s.Unstructured)
	annotate(manifest, annotationRestoring, string(record))
	return r.write(ctx, s, manifest)
}

func (r *Restore) annotateNamespace(ctx context.Context, annotations map[string]any) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": annotations}})
	if err != nil {
		return err
	}
	_, err = r.Core.Namespaces().Patch(ctx, r.Namespace, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}

// failures is nil if there are none.
func (r *Restore) failures(heading string) error {
	var lines []string
	for _, s := range r.steps {
		if s.err != nil {
			lines = append(lines, fmt.Sprintf("%s: %v", s, s.err))
		} else if s.problem != "" {
			lines = append(lines, fmt.Sprintf("%s: %s", s, s.problem))
		}
	}
	for _, s := range r.images {
		if s.problem != "" {
			lines = append(lines, fmt.Sprintf("%s: %s", s, s.problem))
		}
	}
	lines = append(lines, r.missing...)
	if len(lines) == 0 {
		return nil
	}
	return errors.New(heading + "\n- " + strings.Join(lines, "\n- "))
}

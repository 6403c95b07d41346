package runfrom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/poll"
)

const (
	// outageTimeout is how long a request is repeated.
	outageTimeout = 5 * time.Minute
	// progressAfter is how long a start may take without a message.
	progressAfter = 3 * time.Second
)

var errGone = errors.New("was deleted before its command was seen to end, so the result is unknown")

// finalError is one that a repetition would not change.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// startError says that the command has not begun, and that its pod is deleted.
type startError struct{ error }

func isFinal(err error) bool {
	var status apierrors.APIStatus
	if !errors.As(err, &status) {
		return errors.As(err, &finalError{})
	}
	code := status.Status().Code
	return code < http.StatusInternalServerError && code != http.StatusTooManyRequests
}

// retry repeats a request through an outage of the API or of the connection.
func (r *run) retry(ctx context.Context, request func() error) error {
	began, told := time.Now(), false
	for {
		err := request()
		if err == nil || isFinal(err) || ctx.Err() != nil || time.Since(began) > outageTimeout {
			return err
		}
		if !told {
			r.say("trying again for up to %.0f minutes: %v", outageTimeout.Minutes(), err)
			told = true
		}
		if !backoff.Sleep(ctx, poll.MaxPause) {
			return ctx.Err()
		}
	}
}

// refresh reads the pod again.
func (r *run) refresh(ctx context.Context) error {
	return r.retry(ctx, func() error {
		pod, err := r.pods.Get(ctx, r.Name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) || (err == nil && pod.UID != r.pod.UID) {
			return finalError{fmt.Errorf("the pod %s %w", r.Name, errGone)}
		}
		if err == nil {
			r.pod = pod
		}
		return err
	})
}

// mainState is that of the container that runs the command. A webhook may have added others.
func mainState(pod *corev1.Pod) corev1.ContainerState {
	for _, c := range pod.Status.ContainerStatuses {
		if c.Name == mainName(pod) {
			return c.State
		}
	}
	return corev1.ContainerState{}
}

func mainName(pod *corev1.Pod) string { return pod.Annotations[annotationMain] }

// endOf returns how the command has ended, or nil. It ends with 1 if the pod has failed around it, as by an eviction.
func endOf(pod *corev1.Pod) *corev1.ContainerStateTerminated {
	if end := mainState(pod).Terminated; end != nil {
		return end
	}
	if pod.Status.Phase == corev1.PodFailed {
		return &corev1.ContainerStateTerminated{ExitCode: 1, Reason: cmp.Or(pod.Status.Reason, "Failed"), Message: pod.Status.Message}
	}
	return nil
}

// awaitStart returns once the command runs or has ended. A pull or an init container may take any time, and a fault may not.
func (r *run) awaitStart(ctx context.Context) error {
	began := time.Now()
	var faulty time.Duration
	checked := began
	return poll.Until(ctx, func(ctx context.Context) (bool, error) {
		if err := r.refresh(ctx); err != nil {
			return false, err
		}
		if failed := failedInit(r.pod); failed != nil {
			return false, r.initError(ctx, failed)
		}
		if mainState(r.pod).Running != nil || endOf(r.pod) != nil {
			return true, nil
		}
		reason, isFault := obstacle(r.pod)
		if !isFault && time.Since(began) > progressAfter {
			warning, err := r.setupWarning(ctx)
			if err != nil {
				return false, err
			}
			reason, isFault = cmp.Or(warning, reason), warning != ""
		}
		if isFault {
			faulty += min(time.Since(checked), time.Second) // an outage of the API is no fault of the pod
		}
		checked = time.Now()
		if faulty > r.StartTimeout {
			return false, r.giveUp(ctx, reason)
		}
		if isFault || time.Since(began) > progressAfter {
			r.sayOnce("waiting for the pod " + r.Name + ": " + reason)
		}
		return false, nil
	})
}

// giveUp deletes a pod that cannot start, or else it would start when nobody expects that. It returns nil, and deletes
// nothing, if the pod has changed since it was read.
func (r *run) giveUp(ctx context.Context, reason string) error {
	unchanged := &metav1.Preconditions{UID: &r.pod.UID, ResourceVersion: &r.pod.ResourceVersion}
	err := r.retry(ctx, func() error { return r.pods.Delete(ctx, r.Name, metav1.DeleteOptions{Preconditions: unchanged}) })
	switch {
	case apierrors.IsConflict(err):
		return nil
	case err != nil && !apierrors.IsNotFound(err):
		return err
	}
	const text = "the pod %s has not started, and is deleted: %s\nRepair that, or wait longer with --pod-running-timeout"
	return startError{fmt.Errorf(text, r.Name, input.OneLine(reason))}
}

// interruption says why a command that has ended was told to stop, or is "".
func interruption(pod *corev1.Pod) string {
	if pod.Status.Reason != "" { // as Evicted
		return input.OneLine(strings.TrimSpace(pod.Status.Reason + " " + pod.Status.Message))
	}
	if pod.DeletionTimestamp == nil {
		return ""
	}
	grace := time.Duration(ptr.Deref(pod.DeletionGracePeriodSeconds, 0)) * time.Second
	if endOf(pod).FinishedAt.Time.Before(pod.DeletionTimestamp.Add(-grace)) {
		return ""
	}
	return "it was deleted or evicted"
}

// obstacle says why a pod has not started yet.
func obstacle(pod *corev1.Pod) (reason string, isFault bool) {
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return cmp.Or(c.Message, c.Reason), true
		}
	}
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		w := c.State.Waiting
		if w == nil {
			continue
		}
		isNormal := (w.Reason == "ContainerCreating" || w.Reason == "PodInitializing") && w.Message == ""
		if !isNormal {
			return strings.TrimSpace(fmt.Sprintf("%s in the container %s. %s", w.Reason, c.Name, w.Message)), true
		}
		reason = w.Reason
	}
	return cmp.Or(reason, "its node has not begun it"), false
}

// setupWarning returns why a pod's volumes or its network are not set up, or "". Only an event says that.
func (r *run) setupWarning(ctx context.Context) (warning string, err error) {
	isSetUp := slices.ContainsFunc(r.pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionTrue
	})
	if isSetUp {
		return "", nil
	}
	err = r.retry(ctx, func() error {
		events, err := r.events.List(ctx, metav1.ListOptions{FieldSelector: "type=Warning,involvedObject.uid=" + string(r.pod.UID)})
		if err != nil {
			return err
		}
		for _, e := range events.Items {
			if e.Reason != "FailedScheduling" {
				warning = e.Message
			}
		}
		return nil
	})
	return warning, err
}

// failedInit returns the init container that has ended the pod, or nil.
func failedInit(pod *corev1.Pod) *corev1.ContainerStatus {
	for i, c := range pod.Status.InitContainerStatuses {
		isSidecar := slices.ContainsFunc(pod.Spec.InitContainers, func(s corev1.Container) bool { return s.Name == c.Name && wire.IsSidecar(&s) })
		if end := c.State.Terminated; end != nil && end.ExitCode != 0 && !isSidecar && pod.Status.Phase == corev1.PodFailed {
			return &pod.Status.InitContainerStatuses[i]
		}
	}
	return nil
}

// initError prints the container's log, which goes with the pod.
func (r *run) initError(ctx context.Context, c *corev1.ContainerStatus) error {
	if err := r.copyLog(ctx, c.Name, &output{to: r.ErrOut}, false); err != nil {
		r.warn("the log of the init container %s cannot be read: %v", c.Name, err)
	}
	const text = "the command has not run, because the init container %s has ended with exit code %d"
	return startError{errors.Join(fmt.Errorf(text, c.Name, c.State.Terminated.ExitCode), r.remove(ctx))}
}

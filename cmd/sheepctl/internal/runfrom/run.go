// Package runfrom runs a command once in a copy of a Deployment's pod, for `sheepctl run --from`.
//
// The pod is the only state. It has no controller and never restarts, so the command runs at most once. The pod is
// deleted only after its exit code has been read. So a pod that exists is a run whose result nobody has seen, and the
// same request follows that pod instead of starting another.
//
//	pod.go     makes the pod from the template
//	run.go     creates or finds the pod, and returns its result
//	wait.go    reads the pod until it has started or ended, through outages of the API
//	output.go  prints each line of its log once
//	attach.go  connects standard input, or a terminal
package runfrom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/client-go/kubernetes"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/utils/exec"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/podrun"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/poll"
)

// Request is a command line.
type Request struct {
	Namespace, Name string
	// From is the Deployment, as in "deployment/web".
	From string
	// Image replaces that of the template, unless it is "".
	Image             string
	Command, Env      []string
	Stdin, TTY, Quiet bool
	// StartTimeout limits how long a fault may keep the pod from starting.
	StartTimeout time.Duration
}

// run is one request in progress.
type run struct {
	Request
	genericiooptions.IOStreams
	config *rest.Config
	pods   corev1client.PodInterface
	events corev1client.EventInterface
	// pod is the last state that was read.
	pod *corev1.Pod
	// isOld says that the pod had ended too long ago to stand for this request. Its tag may have another build by now.
	isOld bool
	// said is the last message of sayOnce.
	said string
}

const (
	// exitInterrupted is the exit code of a shell's command after SIGINT.
	exitInterrupted = 130
	// resultLife is how long a result that nobody has read stands for the same command.
	resultLife = time.Hour
	// stopTimeout limits the wait for the pod of an earlier run, whose sidecars may use their whole grace period.
	stopTimeout = 2 * time.Minute
)

// Run returns an exec.ExitError if the command fails.
func Run(ctx context.Context, config *rest.Config, request Request, streams genericiooptions.IOStreams) error {
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	r := &run{Request: request, IOStreams: streams, config: config}
	r.pods, r.events = client.CoreV1().Pods(r.Namespace), client.CoreV1().Events(r.Namespace)
	source, err := r.source(ctx, client)
	if err != nil {
		return err
	}
	wanted, err := podFor(source, request)
	if err != nil {
		return err
	}
	if err := r.start(ctx, wanted); err != nil {
		return err
	}
	err = r.follow(ctx)
	var notStarted startError
	switch {
	case err == nil:
		return r.finish(ctx)
	case errors.As(err, &notStarted), errors.Is(err, errGone):
		return err
	case ctx.Err() != nil:
		return exec.CodeExitError{Err: r.leftRunning(errors.New("interrupted")), Code: exitInterrupted}
	}
	return r.leftRunning(err)
}

// source returns the Deployment with the template to copy. After a rollback, that is the serving one, unless Image is set.
func (r *run) source(ctx context.Context, client kubernetes.Interface) (*appsv1.Deployment, error) {
	kind, name, _ := strings.Cut(r.From, "/")
	kind = strings.TrimSuffix(strings.ToLower(kind), ".apps")
	if name == "" || !slices.Contains([]string{"deployment", "deployments", "deploy"}, kind) {
		return nil, fmt.Errorf("--from %q names no Deployment; write it as in --from deployment/web", r.From)
	}
	d, err := client.AppsV1().Deployments(r.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil || r.Image != "" || d.Annotations[wire.AnnotationAutoRollback] == "" {
		return d, err
	}
	selected := metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(d.Spec.Selector)}
	sets, err := client.AppsV1().ReplicaSets(r.Namespace).List(ctx, selected)
	if err != nil {
		return nil, fmt.Errorf("check whether deployment/%s was rolled back: %w", name, err)
	}
	if set := standIn(d, sets.Items); set != nil {
		r.warn("deployment/%s was rolled back; using the template of its replica set %s, which serves", name, set.Name)
		d.Spec.Template = set.Spec.Template
		delete(d.Spec.Template.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
	}
	return d, nil
}

// standIn returns the ReplicaSet that runs in place of a Deployment's failed template, or nil.
func standIn(d *appsv1.Deployment, sets []appsv1.ReplicaSet) *appsv1.ReplicaSet {
	for i := range sets {
		if set := &sets[i]; metav1.IsControlledBy(set, d) && set.Annotations[wire.AnnotationFailedTemplate] != "" {
			return set
		}
	}
	return nil
}

// start creates the pod, or finds that of the same request.
func (r *run) start(ctx context.Context, wanted *corev1.Pod) error {
	began, resumed := time.Now(), false
	sent := false // an earlier attempt may have created the pod
	err := r.retry(ctx, func() error {
		return poll.Until(ctx, func(ctx context.Context) (bool, error) {
			existing, err := r.pods.Get(ctx, r.Name, metav1.GetOptions{})
			if err == nil {
				r.pod, resumed = existing, !sent
				return r.adopt(ctx, wanted, began)
			}
			if !apierrors.IsNotFound(err) {
				return false, err
			}
			resumed = false
			r.pod, err = r.pods.Create(ctx, wanted, metav1.CreateOptions{FieldManager: "sheepctl"})
			if apierrors.IsAlreadyExists(err) {
				return false, nil
			}
			sent = true
			return err == nil, err
		})
	})
	switch {
	case err != nil && sent && !isFinal(err):
		return fmt.Errorf("the pod %s may have been created: %w\nRepeat this command. It starts no second pod", r.Name, err)
	case err != nil:
		return err
	case resumed && wanted.Spec.Containers[0].StdinOnce:
		return fmt.Errorf("the pod %s of an earlier run may have read a part of its input, so none is sent; "+
			"read `sheepctl logs %[1]s -n %s`, and then run `%s`", r.Name, r.Namespace, r.deleteCommand())
	case resumed:
		end := endOf(r.pod)
		r.isOld = end != nil && time.Since(cmp.Or(end.FinishedAt, r.pod.CreationTimestamp).Time) > resultLife
		r.warn("the pod %s was created by the same command at %s; following it", r.Name, r.pod.CreationTimestamp.Format(time.DateTime))
	default:
		r.say("running the pod %s with the image %s", r.Name, wanted.Spec.Containers[0].Image)
	}
	return nil
}

// adopt reports whether r.pod is the wanted one. It reports false while another run's pod makes way.
func (r *run) adopt(ctx context.Context, wanted *corev1.Pod, began time.Time) (bool, error) {
	end := endOf(r.pod)
	switch {
	case !podrun.Is(r.pod):
		return false, finalError{fmt.Errorf("a pod %s exists already in namespace %s; choose another name", r.Name, r.Namespace)}
	case r.pod.DeletionTimestamp != nil && time.Since(began) > stopTimeout:
		return false, finalError{fmt.Errorf("the pod %s of an earlier run is still stopping; wait for that, or choose another name", r.Name)}
	case r.pod.DeletionTimestamp != nil:
		if time.Since(began) > progressAfter {
			r.sayOnce("waiting for the pod " + r.Name + " of an earlier run to stop")
		}
		return false, nil
	case r.pod.Annotations[annotationDigest] == wanted.Annotations[annotationDigest]:
		return true, nil
	case end == nil:
		return false, finalError{fmt.Errorf("the pod %s still runs another command or template; wait for it, or stop it with `%s`",
			r.Name, r.deleteCommand())}
	}
	r.warn("replacing the pod %s of another run, which has ended with exit code %d", r.Name, end.ExitCode)
	return false, r.remove(ctx)
}

// follow returns nil once the pod has ended, and its output is printed.
func (r *run) follow(ctx context.Context) error {
	if err := r.awaitStart(ctx); err != nil {
		return err
	}
	switch {
	case r.TTY:
		return r.attachTerminal(ctx)
	case r.Stdin:
		return r.attachInput(ctx)
	}
	return r.stream(ctx, &output{to: r.Out})
}

// finish frees the pod's name, and returns its result.
func (r *run) finish(ctx context.Context) error {
	end := endOf(r.pod)
	if err := r.remove(ctx); err != nil {
		r.warn("%v", err)
	}
	if r.isOld {
		const text = "nothing was run: this is the output of an earlier run, which has ended with exit code %d; repeat the command to run it again"
		return fmt.Errorf(text, end.ExitCode)
	}
	if why := interruption(r.pod); end.ExitCode == 0 && why != "" {
		return fmt.Errorf("the pod %s was stopped, so its command may not have finished, although it has exited with 0: %s", r.Name, why)
	}
	if end.ExitCode == 0 {
		return nil
	}
	message := fmt.Sprintf("the pod %s has ended with exit code %d", r.Name, end.ExitCode)
	if end.Reason != "Error" || end.Message != "" {
		message += ": " + input.OneLine(strings.TrimSpace(end.Reason+" "+end.Message))
	}
	code := int(end.ExitCode)
	if code < 0 || code > 255 { // such a code could become 0
		code = 1
	}
	return exec.CodeExitError{Err: errors.New(message), Code: code}
}

func (r *run) remove(ctx context.Context) error {
	err := r.retry(ctx, func() error {
		return r.pods.Delete(ctx, r.Name, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(r.pod.UID))})
	})
	if err == nil || apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	return fmt.Errorf("the pod %s remains, so the same command would not run again; run `%s`: %w", r.Name, r.deleteCommand(), err)
}

func (r *run) leftRunning(why error) error {
	if r.Stdin && !r.TTY {
		return fmt.Errorf("%w\nRead `sheepctl logs %s -n %s`, and then run `%s`", why, r.Name, r.Namespace, r.deleteCommand())
	}
	return fmt.Errorf("%w\nThe pod %s was not stopped. Repeat this command to follow it, or stop it with `%s`", why, r.Name, r.deleteCommand())
}

func (r *run) deleteCommand() string { return "sheepctl delete pod " + r.Name + " -n " + r.Namespace }

// say shows progress.
func (r *run) say(format string, args ...any) {
	if !r.Quiet {
		r.warn(format, args...)
	}
}

// sayOnce repeats no message.
func (r *run) sayOnce(message string) {
	if message != r.said {
		r.say("%s", message)
		r.said = message
	}
}

func (r *run) warn(format string, args ...any) {
	fmt.Fprintln(r.ErrOut, input.OneLine(fmt.Sprintf(format, args...)))
}

package podsync

import (
	"regexp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

// refusedCall matches what programs print when the default seccomp filter refuses them.
var refusedCall = regexp.MustCompile(`(?i)\b(unshare|clone_new\w+|(user|new) namespaces?|io_uring\w*|keyctl|keyring|perf_event_open|userfaultfd)\b.*(not permitted|not implemented|EPERM)`)

// hintAtSeccomp names the default filter if it may have made a container fail. Kubernetes applies
// none unless the pod asks for it, so the pod's author does not expect it.
func (w *worker) hintAtSeccomp(pod *corev1.Pod, rc *runtime.ContainerStatus) {
	if rc.ExitCode == 0 || rc.Signal != 0 || !hasImplicitFilter(pod, rc.Name) {
		return
	}
	if tail, err := w.logTail(rc); err == nil && refusedCall.MatchString(tail) { // without a log there is no hint
		w.cfg.Events.Pod(pod, rc.Name, corev1.EventTypeWarning, "DefaultSeccomp",
			"Container %s failed on a system call that the default seccomp filter may have refused. Unlike Kubernetes, Shepherd applies it "+
				"to containers that name no profile: set securityContext.seccompProfile.type to Unconfined or Localhost", rc.Name)
	}
}

func hasImplicitFilter(pod *corev1.Pod, container string) bool {
	if sc := pod.Spec.SecurityContext; sc != nil && sc.SeccompProfile != nil {
		return false
	}
	return slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(c corev1.Container) bool {
		sc := c.SecurityContext
		return c.Name == container && (sc == nil || sc.SeccompProfile == nil && (sc.Privileged == nil || !*sc.Privileged))
	})
}

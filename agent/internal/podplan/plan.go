// Package podplan decides which containers of a pod start next, and when the pod is done. It is pure.
package podplan

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Container is the state of a container that planning depends on.
type Container struct {
	Attempt    int                    // the latest; -1 when there was none
	State      runtime.ContainerState // of the latest attempt; "" when there was none
	ExitCode   int
	Finished   time.Time
	RestartAt  time.Time // the end of its backoff
	Starting   bool      // its post-start hook has not returned
	Started    bool      // the hook has returned, and its startup probe has passed
	Replace    bool      // it was stopped in order to be restarted
	Superseded bool      // a rule RestartAllContainers has matched since the latest attempt began
	OldSandbox bool      // all this was in a sandbox that is gone
}

// Exited reports whether the latest attempt has exited.
func (v *Container) Exited() bool { return v.State == runtime.Exited }

// Resumes reports whether a new sandbox runs all app containers of the pod again, whatever their own
// restart policies say. Without one of them the pod would never be ready, and no controller would replace it.
func Resumes(pod *corev1.Pod) bool {
	return pod.Spec.RestartPolicy == corev1.RestartPolicyAlways || pod.Spec.RestartPolicy == ""
}

// RestartsUnhealthy reports whether an app container runs again after a failed probe has stopped it, whatever its
// exit code is. A program that hangs may well exit with 0 on SIGTERM, and has not done its work.
func RestartsUnhealthy(pod *corev1.Pod, c *corev1.Container) bool {
	return restartPolicy(pod, c, false) != corev1.RestartPolicyNever
}

// shouldRestart applies the container's restart rules, and its restart policy if no rule matches.
func shouldRestart(pod *corev1.Pod, c *corev1.Container, init bool, exitCode int) bool {
	if actionFor(c, exitCode) != "" {
		return true
	}
	switch restartPolicy(pod, c, init) {
	case corev1.RestartPolicyNever:
		return false
	case corev1.RestartPolicyOnFailure:
		return exitCode != 0
	}
	return true
}

// actionFor returns the action of the first restart rule that matches, or "".
func actionFor(c *corev1.Container, exitCode int) corev1.ContainerRestartRuleAction {
	for _, rule := range c.RestartPolicyRules {
		if matches(rule.ExitCodes, exitCode) {
			return rule.Action
		}
	}
	return ""
}

// RestartsAll reports whether the container's exit newly asks to restart all containers of its pod.
func RestartsAll(c *corev1.Container, v Container) bool {
	return v.Exited() && !v.Superseded && actionFor(c, v.ExitCode) == corev1.ContainerRestartRuleActionRestartAllContainers
}

func matches(codes *corev1.ContainerRestartRuleOnExitCodes, exitCode int) bool {
	if codes == nil {
		return false
	}
	listed := slices.Contains(codes.Values, int32(exitCode))
	if codes.Operator == corev1.ContainerRestartRuleOnExitCodesOpNotIn {
		return !listed
	}
	return listed
}

// restartPolicy is the container's own, where it has one, or the pod's. An
// ordinary init container of a pod that always restarts is repeated only when
// it fails.
func restartPolicy(pod *corev1.Pod, c *corev1.Container, init bool) corev1.RestartPolicy {
	if c.RestartPolicy != nil {
		return corev1.RestartPolicy(*c.RestartPolicy)
	}
	if init && pod.Spec.RestartPolicy != corev1.RestartPolicyNever {
		return corev1.RestartPolicyOnFailure
	}
	if pod.Spec.RestartPolicy == "" {
		return corev1.RestartPolicyAlways
	}
	return pod.Spec.RestartPolicy
}

// Start is one container to be started.
type Start struct {
	Container *corev1.Container
	Attempt   int
	At        time.Time // not before; zero means now
}

// Plan is what a pod needs next.
type Plan struct {
	Starts []Start
	// Initialized is true when all init containers have completed, and all sidecars have started.
	Initialized bool
	// Done is true when nothing of this pod will run again.
	Done bool
	// Failed is only meaningful with Done.
	Failed bool
}

// Make decides which containers of a pod to start. views holds the state of each container.
func Make(pod *corev1.Pod, views map[string]Container) Plan {
	p := planContainers(pod, views)
	if p.Done {
		return p
	}
	for i := range pod.Spec.EphemeralContainers { // each runs once, whatever the others do
		c := corev1.Container(pod.Spec.EphemeralContainers[i].EphemeralContainerCommon)
		if views[c.Name].Attempt < 0 || views[c.Name] == (Container{}) {
			p.Starts = append(p.Starts, Start{Container: &c})
		}
	}
	return p
}

func planContainers(pod *corev1.Pod, views map[string]Container) Plan {
	p := Plan{}
	for _, v := range views {
		if v.Superseded && v.State == runtime.Running {
			return p // the pod begins again when all its containers have ended
		}
	}
	failed := p.init(pod, views)
	if failed {
		p.Done, p.Failed = true, true
		return p
	}
	if !p.Initialized {
		return p
	}
	ended := 0
	for i := range pod.Spec.Containers {
		c := &pod.Spec.Containers[i]
		v := views[c.Name]
		resumed := v.OldSandbox && Resumes(pod)
		switch {
		case v.Starting:
			return p // those after it are started when its hook has returned
		case v.Superseded:
			p.Starts = append(p.Starts, restart(c, v))
		case v.State == "":
			p.Starts = append(p.Starts, Start{Container: c, Attempt: v.Attempt + 1})
		case v.Exited() && (v.Replace || resumed || shouldRestart(pod, c, false, v.ExitCode)):
			p.Starts = append(p.Starts, restart(c, v))
		case v.Exited():
			ended++
			p.Failed = p.Failed || v.ExitCode != 0
		}
	}
	if p.Done = ended == len(pod.Spec.Containers); p.Done {
		p.Starts = nil // sidecars end with the pod
	}
	return p
}

func restart(c *corev1.Container, v Container) Start {
	return Start{Container: c, Attempt: v.Attempt + 1, At: v.RestartAt}
}

// init plans the init containers in order, and reports whether one has failed permanently. Once an
// app container has run in this sandbox, only sidecars are planned.
func (p *Plan) init(pod *corev1.Pod, views map[string]Container) (failed bool) {
	past := false
	for i := range pod.Spec.Containers {
		v := views[pod.Spec.Containers[i].Name]
		past = past || (v.State != "" && !v.OldSandbox && !v.Superseded)
	}
	for i := range pod.Spec.InitContainers {
		c := &pod.Spec.InitContainers[i]
		v := views[c.Name]
		sidecar := wire.IsSidecar(c)
		if past && !sidecar {
			continue
		}
		switch {
		case v.Superseded:
			p.Starts = append(p.Starts, restart(c, v))
		case v.State == "":
			p.Starts = append(p.Starts, Start{Container: c, Attempt: v.Attempt + 1})
		case v.Exited() && !sidecar && v.ExitCode == 0:
			continue
		case v.Exited() && !shouldRestart(pod, c, true, v.ExitCode):
			return true
		case v.Exited():
			p.Starts = append(p.Starts, restart(c, v))
		case sidecar && v.State == runtime.Running && v.Started:
			continue
		}
		if !past {
			return false // this one first
		}
	}
	p.Initialized = true
	return false
}

package controllerparity

import (
	"fmt"
	"hash/fnv"
	"net/http"
	"strings"
	"time"
)

// longAgo is the age of what the nodes report. It is longer than any minReadySeconds or backoff, so that
// the comparison does not wait for those.
const longAgo = 2 * time.Hour

// podState is something that a node reports of a pod.
type podState struct {
	phase    string
	ready    bool
	recent   bool   // it has just started
	waiting  string // why the container does not run
	restarts int
	exitCode int
	evicted  bool
}

var podStates = map[string]podState{
	"ok":       {phase: "Running", ready: true},
	"fresh":    {phase: "Running", ready: true, recent: true},
	"unready":  {phase: "Running"},
	"starting": {phase: "Running", recent: true},
	"crash":    {phase: "Running", waiting: "CrashLoopBackOff", restarts: 2},
	"pull":     {phase: "Pending", waiting: "ImagePullBackOff"},
	"done":     {phase: "Succeeded"},
	"fail":     {phase: "Failed", exitCode: 1},
	"special":  {phase: "Failed", exitCode: 42},
	"killed":   {phase: "Failed", exitCode: 143},
	"evicted":  {phase: "Failed", exitCode: 137, evicted: true},
}

// nodeAction does the next thing that a node or a volume provisioner would do, if there is any.
func (r *run) nodeAction() (acted bool, err error) {
	var stopping, starting []object
	for _, pod := range r.view.sorted("Pod") {
		switch {
		case r.view.find("Node", r.view.local(pod.text("spec.nodeName"))) == nil || pod.finished():
		case pod.deleting() && !r.holding:
			stopping = append(stopping, pod)
		case !pod.deleting() && pod.get("status.startTime") == nil:
			starting = append(starting, pod)
		}
	}
	if len(stopping) > 0 {
		return true, r.stop(stopping[0])
	}
	if len(starting) > 0 {
		return true, r.report(starting[0], strings.TrimRight(starting[0].image("spec"), "0123456789"))
	}
	for _, claim := range r.view.sorted("PersistentVolumeClaim") {
		if r.needsVolume(claim) {
			return true, r.provision(claim)
		}
	}
	return false, nil
}

func (r *run) stop(pod object) error {
	if err := r.report(pod, "killed"); err != nil {
		return err
	}
	options := object{"gracePeriodSeconds": 0, "preconditions": object{"uid": pod.text("metadata.uid")}}
	err := r.send("DELETE", r.pathOf(pod), options)
	if hasCode(err, http.StatusNotFound) || hasCode(err, http.StatusConflict) {
		return nil // a controller has removed the finished pod first
	}
	return err
}

func (r *run) report(pod object, stateName string) error {
	state, ok := podStates[stateName]
	if !ok {
		return fmt.Errorf("unknown pod state %q", stateName)
	}
	since := r.ago(longAgo)
	if state.recent {
		since = r.ago(0)
	}
	ready := map[bool]string{true: "True", false: "False"}[state.ready]
	conditions := []any{object{"type": "Ready", "status": ready, "lastTransitionTime": since}}
	ip := podIP(pod)
	status := object{"phase": state.phase, "startTime": r.ago(2 * longAgo), "podIP": ip, "podIPs": []any{object{"ip": ip}}}
	if state.evicted {
		status["reason"] = "Evicted"
		conditions = append(conditions, object{"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet"})
	}
	status["conditions"] = conditions
	status["containerStatuses"] = containerStatuses(pod.list("spec.containers"), state, since)
	sidecar := podStates["ok"]
	if state.phase != "Running" && state.phase != "Pending" {
		sidecar = podStates["killed"]
	}
	status["initContainerStatuses"] = containerStatuses(pod.list("spec.initContainers"), sidecar, since)
	return r.send("STRATEGIC", r.pathOf(pod)+"/status", object{"status": status})
}

func containerStatuses(containers []object, state podState, since string) (statuses []any) {
	for _, c := range containers {
		current := object{"running": object{"startedAt": since}}
		if state.waiting != "" {
			current = object{"waiting": object{"reason": state.waiting}}
		} else if state.phase != "Running" {
			current = object{"terminated": object{"exitCode": state.exitCode, "startedAt": since, "finishedAt": since}}
		}
		statuses = append(statuses, object{
			"name": c["name"], "image": c["image"], "imageID": "", "ready": state.ready, "restartCount": state.restarts,
			"state": current,
		})
	}
	return statuses
}

func podIP(pod object) string {
	sum := fnv.New32a()
	sum.Write([]byte(pod.text("metadata.uid")))
	b := sum.Sum(nil)
	return fmt.Sprintf("10.%d.%d.%d", 128+b[0]/2, b[1], b[2])
}

// provisionedClass is the StorageClass whose provisioner the test plays.
const provisionedClass = "provisioned"

func createStorageClass(c http.RoundTripper) error {
	class := object{"metadata": object{"name": provisionedClass}, "provisioner": "example.com/test", "reclaimPolicy": "Retain"}
	_, err := send(c, "POST", "/apis/storage.k8s.io/v1/storageclasses", class)
	return err
}

func (r *run) needsVolume(claim object) bool {
	if claim.annotation("volume.kubernetes.io/storage-provisioner") == "" || claim.deleting() {
		return false
	}
	for _, volume := range r.view.sorted("PersistentVolume") {
		if volume.text("spec.claimRef.uid") == claim.text("metadata.uid") {
			return false
		}
	}
	return claim.text("spec.volumeName") == ""
}

func (r *run) provision(claim object) error {
	r.volumes++
	reference := object{"apiVersion": "v1", "kind": claim.kind(), "namespace": r.namespace, "name": claim.name()}
	reference["uid"] = claim.text("metadata.uid")
	spec := object{"storageClassName": provisionedClass, "claimRef": reference}
	return r.create("PersistentVolume", fmt.Sprint("v", r.volumes), object{"spec": spec})
}

// cpuUsage divides a load among the running pods. It returns millicores by pod and container.
func cpuUsage(pods []object, load int64) map[string]map[string]int64 {
	usage := map[string]map[string]int64{}
	var serving []string
	for _, pod := range pods {
		if pod.text("status.phase") != "Running" {
			continue
		}
		usage[pod.name()] = map[string]int64{"main": 0}
		if len(pod.list("spec.initContainers")) > 0 {
			usage[pod.name()]["sidecar"] = 20
		}
		if !pod.deleting() {
			serving = append(serving, pod.name())
		}
	}
	for _, name := range serving {
		usage[name]["main"] = load / int64(len(serving))
	}
	return usage
}

package controllerparity

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// fields is what the comparison keeps of an object. Zero values are left out.
type fields map[string]string

// state has the fields of each object, by its kind and a name without generated parts.
type state map[string]fields

// view is a sequence's objects at one time.
type view struct {
	run     *run
	state   state
	objects map[string]object // with the keys of state
	byUID   map[string]object
	all     []object
}

func newView(r *run, objects []object) *view {
	v := &view{run: r, state: state{}, objects: map[string]object{}, byUID: map[string]object{}, all: objects}
	for _, o := range objects {
		v.byUID[o.text("metadata.uid")] = o
	}
	type described struct {
		object
		fields fields
	}
	groups := map[string][]described{}
	for _, o := range objects {
		if o.kind() == "EndpointSlice" {
			continue
		}
		key := o.kind() + "/" + v.nameOf(o)
		groups[key] = append(groups[key], described{o, v.describe(o)})
	}
	for key, group := range groups {
		slices.SortFunc(group, func(a, b described) int {
			return cmp.Or(
				cmp.Compare(a.fields.String(), b.fields.String()),
				cmp.Compare(a.text("metadata.creationTimestamp"), b.text("metadata.creationTimestamp")))
		})
		for i, d := range group {
			numbered := key
			if i > 0 {
				numbered += "~" + strconv.Itoa(i+1)
			}
			v.state[numbered], v.objects[numbered] = d.fields, d.object
		}
	}
	v.describeSlices()
	return v
}

func (f fields) String() string {
	var pairs []string
	for _, name := range slices.Sorted(maps.Keys(f)) {
		pairs = append(pairs, name+"="+f[name])
	}
	return strings.Join(pairs, " ")
}

func (f fields) set(name string, value any) {
	text := fmt.Sprint(value)
	if value != nil && !slices.Contains([]string{"", "0", "false", "[]"}, text) {
		f[name] = text
	}
}

// local removes the namespace from the name of a node or a volume.
func (v *view) local(name string) string {
	return strings.TrimPrefix(strings.TrimPrefix(name, v.run.namespace), "-")
}

var scheduledJob = regexp.MustCompile(`^(.*)-(\d{8})$`)

// jobName replaces the time in the name of a CronJob's Job with the number of the run.
func (v *view) jobName(name string) string {
	parts := scheduledJob.FindStringSubmatch(name)
	if parts == nil {
		return name
	}
	return parts[1] + "-" + v.cronRun(time.Unix(int64(must(strconv.Atoi(parts[2])))*60, 0))
}

func (v *view) cronRun(at time.Time) string {
	for n := range v.run.cronRuns + 1 {
		if v.run.cronTime(n).Equal(at) {
			return fmt.Sprint("run", n)
		}
	}
	return "unscheduled"
}

// nameOf returns an object's name, with its template in the place of a hash. Several pods may get the same one.
func (v *view) nameOf(o object) string {
	switch o.kind() {
	case "Pod":
		return v.podName(o)
	case "ReplicaSet":
		if o.label("pod-template-hash") != "" {
			return o.label("origin") + "@" + o.image("spec.template.spec")
		}
	case "ControllerRevision":
		return o.label("origin") + "@" + o.image("data.spec.template.spec")
	case "Job":
		return v.jobName(o.name())
	case "Namespace", "Node", "PersistentVolume":
		return v.local(o.name())
	}
	return o.name()
}

func (v *view) podName(pod object) string {
	if pod.text("metadata.generateName") == "" || pod.label("statefulset.kubernetes.io/pod-name") != "" {
		return pod.name()
	}
	if job := pod.label("batch.kubernetes.io/job-name"); job != "" {
		return strings.TrimSuffix(v.jobName(job)+"-"+pod.annotation("batch.kubernetes.io/job-completion-index"), "-") + "@job"
	}
	name := pod.label("origin") + "@" + pod.image("spec")
	for _, term := range pod.list("spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms") {
		name += "-" + v.local(term.list("matchFields")[0]["values"].([]any)[0].(string))
	}
	return name
}

func (v *view) reference(uid string) string {
	o := v.byUID[uid]
	if o == nil {
		return "gone"
	}
	return o.kind() + "/" + v.nameOf(o)
}

// revisionName returns the template of a ControllerRevision, given its name or hash.
func (v *view) revisionName(name string) string {
	if name == "" {
		return ""
	}
	for _, revision := range ofKind(v.all, "ControllerRevision") {
		if strings.HasSuffix(revision.name(), name) {
			return v.nameOf(revision)
		}
	}
	return "gone"
}

func (v *view) describe(o object) fields {
	f := fields{}
	f.set("deleting", o.deleting())
	finalizers := strings.Fields(strings.Trim(o.text("metadata.finalizers"), "[]"))
	f.set("finalizers", slices.Sorted(slices.Values(finalizers)))
	var owners []string
	for _, owner := range o.list("metadata.ownerReferences") {
		text := v.reference(owner.text("uid"))
		if owner["controller"] != true {
			text += "(no controller)"
		}
		owners = append(owners, text)
	}
	f.set("owners", owners)
	switch o.kind() {
	case "Node":
		var taints []string
		for _, taint := range o.list("spec.taints") {
			taints = append(taints, taint.text("key")+":"+taint.text("effect"))
		}
		f.set("taints", slices.Sorted(slices.Values(taints)))
	case "Pod":
		v.describePod(o, f)
	case "Endpoints":
		v.describeEndpoints(o, f)
	case "ControllerRevision":
		f.set("revision", o["revision"])
	default:
		f.set("spec.replicas", o.get("spec.replicas"))
		f.set("spec.minReadySeconds", o.get("spec.minReadySeconds"))
		f.set("revision", o.annotation("deployment.kubernetes.io/revision"))
		f.set("volume", v.local(o.text("spec.volumeName")))
		f.set("claim", o.text("spec.claimRef.name"))
		v.describeStatus(o, f)
	}
	return f
}

func (v *view) describePod(pod object, f fields) {
	f.set("app", pod.label("app"))
	f.set("image", pod.image("spec"))
	f.set("node", v.local(pod.text("spec.nodeName")))
	f.set("phase", pod.text("status.phase"))
	f.set("ready", pod.condition("Ready").text("status") == "True")
	f.set("revision", v.revisionName(pod.label("controller-revision-hash")))
	f.set("failures", pod.annotation("batch.kubernetes.io/job-index-failure-count"))
	for _, name := range []string{"PodScheduled", "DisruptionTarget"} {
		if c := pod.condition(name); c != nil {
			f.set(name, conditionText(c))
		}
	}
}

func conditionText(c object) string {
	return strings.TrimSuffix(c.text("status")+"/"+c.text("reason"), "/")
}

func (v *view) describeStatus(o object, f fields) {
	for name, value := range o.child("status") {
		switch name {
		case "observedGeneration":
			f.set("stale", value != o.get("metadata.generation") && o.get("metadata.generation") != nil)
		case "conditions":
			for _, c := range o.list("status.conditions") {
				f.set(c.text("type"), conditionText(c))
			}
		case "currentRevision", "updateRevision":
			f.set(name, v.revisionName(value.(string)))
		case "lastScheduleTime":
			f.set(name, v.cronRun(must(time.Parse(time.RFC3339, value.(string)))))
		case "disruptedPods":
			f.set(name, len(o.child("status.disruptedPods")))
		case "active":
			if o.kind() != "CronJob" {
				f.set(name, value)
				break
			}
			var jobs []string
			for _, job := range o.list("status.active") {
				jobs = append(jobs, v.jobName(job.text("name")))
			}
			f.set(name, slices.Sorted(slices.Values(jobs)))
		default:
			f.flatten(name, value)
		}
	}
}

// flatten sets a field for each value below a name. Of a time, it keeps only that there is one.
func (f fields) flatten(name string, value any) {
	switch value := value.(type) {
	case map[string]any:
		for key, inner := range value {
			f.flatten(name+"."+key, inner)
		}
	case []any:
		for i, inner := range value {
			f.flatten(name+"."+strconv.Itoa(i), inner)
		}
	default:
		if strings.HasSuffix(name, "Time") && value != nil {
			value = "set"
		}
		f.set(name, value)
	}
}

func (v *view) describeEndpoints(o object, f fields) {
	var lines []string
	for _, subset := range o.list("subsets") {
		for list, flags := range map[string]string{"addresses": "ready", "notReadyAddresses": ""} {
			for _, address := range subset.list(list) {
				lines = append(lines, v.endpoint(address, address.text("ip"), flags, subset.list("ports")))
			}
		}
	}
	f.set("endpoints", slices.Sorted(slices.Values(lines)))
}

// describeSlices gives each Service one entry for all its slices, because their number and names are free.
func (v *view) describeSlices() {
	byService := map[string][]string{}
	for _, slice := range ofKind(v.all, "EndpointSlice") {
		service := slice.label("kubernetes.io/service-name")
		for _, e := range slice.list("endpoints") {
			var flags []string
			for _, name := range []string{"ready", "serving", "terminating"} {
				// An absent condition counts as ready and serving.
				if value := e.get("conditions." + name); value == true || value == nil && name != "terminating" {
					flags = append(flags, name)
				}
			}
			address := string(must(json.Marshal(e["addresses"])))
			line := v.endpoint(e, strings.Trim(address, `[]"`), strings.Join(flags, "+"), slice.list("ports"))
			byService[service] = append(byService[service], line)
		}
	}
	for service, lines := range byService {
		slices.Sort(lines)
		v.state["EndpointSlice/"+service] = fields{"endpoints": fmt.Sprint(lines)}
	}
}

func (v *view) endpoint(e object, address, flags string, ports []object) string {
	if uid := e.text("targetRef.uid"); uid != "" {
		address = v.reference(uid)
	}
	var numbers []string
	for _, port := range ports {
		numbers = append(numbers, port.text("port"))
	}
	slices.Sort(numbers)
	return strings.Join([]string{address, e.text("hostname"), strings.Join(numbers, "+"), flags}, ":")
}

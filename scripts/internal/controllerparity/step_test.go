package controllerparity

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"sigs.k8s.io/yaml"
)

const repository = "example.com/app:"

// do takes a step, and returns "ok" or the status code of its response. A step is a verb, an object, and an argument.
// The object is KIND/NAME, or KIND/#N for the nth of its kind, modulo their number.
//
//	create OBJECT [YAML]      see expand for the shorthand of pod templates
//	patch OBJECT YAML         a merge patch
//	scale OBJECT N
//	delete OBJECT [HOW]       Orphan, Foreground, or Now for a grace period of 0
//	evict POD
//	announce POD              a client lists it in status.disruptedPods of the budget web
//	report POD STATE          the node reports one of podStates
//	overdue DEPLOYMENT        its progress deadline passes
//	tick CRONJOB              its next scheduled time passes
//	trigger CRONJOB NAME      as `kubectl create job NAME --from`
//	load - MILLICORES         all pods together use that much CPU
//	hold - true|false         whether stopping a pod takes until further notice
func (r *run) do(step string) (string, error) {
	verb, rest, _ := strings.Cut(step, " ")
	target, argument, _ := strings.Cut(rest, " ")
	kind, _, _ := strings.Cut(target, "/")
	r.overlookedBy = overlooked[verb+" "+kind]
	err := r.act(verb, target, argument)
	if status, ok := errors.AsType[*statusError](err); ok {
		return strconv.Itoa(status.code), nil
	}
	return "ok", err
}

var errNoObject = &statusError{http.StatusNotFound, "the sequence has no such object"}

func (r *run) act(verb, target, argument string) error {
	kind, name, _ := strings.Cut(target, "/")
	switch verb {
	case "create":
		return r.create(kind, name, r.parse(name, argument))
	case "load":
		r.load.Store(int64(must(strconv.Atoi(argument))))
		return nil
	case "hold":
		r.holding = must(strconv.ParseBool(argument))
		return nil
	}
	o := r.view.find(kind, name)
	if o == nil {
		return errNoObject
	}
	path := r.pathOf(o)
	switch verb {
	case "patch":
		return r.send("MERGE", path, r.parse(name, argument))
	case "scale":
		return r.send("MERGE", path+"/scale", r.parse(name, "{spec: {replicas: "+argument+"}}"))
	case "delete":
		return r.send("DELETE", path, deleteOptions(argument))
	case "evict":
		eviction := object{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": object{"name": o.name()}}
		return r.send("POST", path+"/eviction", eviction)
	case "announce":
		status := object{"status": object{"disruptedPods": object{o.name(): r.ago(0)}}}
		return r.send("MERGE", kinds["PodDisruptionBudget"].path(r.namespace)+"/web/status", status)
	case "report":
		if o.get("status.startTime") == nil || o.finished() {
			return errNoObject
		}
		return r.report(o, argument)
	case "overdue":
		return r.overdue(o)
	case "tick":
		return r.tick(o)
	case "trigger":
		return r.trigger(o, argument)
	}
	return fmt.Errorf("unknown verb %q", verb)
}

func deleteOptions(how string) object {
	switch how {
	case "":
		return object{"propagationPolicy": "Background"}
	case "Now":
		return object{"gracePeriodSeconds": 0}
	}
	return object{"propagationPolicy": how}
}

// parse decodes the YAML of a step for the named object. $ns stands for the namespace.
func (r *run) parse(name, text string) object {
	fields := map[string]any{}
	if err := yaml.Unmarshal([]byte(strings.ReplaceAll(text, "$ns", r.namespace)), &fields); err != nil {
		panic(fmt.Errorf("%s: %w", text, err))
	}
	r.expand(name, fields)
	return fields
}

// expand replaces each shorthand of a pod template, such as "template: ok1 a sidecar". Its first word is the
// image's tag, which starts with the state that the pod gets. The others are those of podTemplate.
func (r *run) expand(name string, fields map[string]any) {
	for key, value := range fields {
		switch value := value.(type) {
		case map[string]any:
			r.expand(name, value)
		case string:
			if key == "template" {
				fields[key] = r.podTemplate(name, strings.Fields(value))
			}
		}
	}
}

// podTemplate sets absent fields to nil, so that a merge patch removes them.
func (r *run) podTemplate(app string, words []string) map[string]any {
	requests := object{"requests": object{"cpu": "100m"}}
	port := object{"name": "http", "containerPort": 8080}
	main := object{"name": "main", "image": repository + words[0], "resources": requests, "ports": []any{port}}
	nodes := object{"sequence": r.namespace, "slot": nil}
	spec := object{"containers": []any{main}, "nodeSelector": nodes, "initContainers": nil, "tolerations": nil, "volumes": nil}
	for _, word := range words[1:] {
		switch word {
		case "a", "b", "c": // Each template names its node, because schedulers may choose freely.
			nodes["slot"] = word
		case "Never", "OnFailure":
			spec["restartPolicy"] = word
		case "sidecar":
			sidecar := object{"name": "sidecar", "image": repository + "ok", "restartPolicy": "Always", "resources": requests}
			sidecar["ports"] = []any{object{"name": "admin", "containerPort": 9090}}
			spec["initContainers"] = []any{sidecar}
		case "hostport":
			port["hostPort"] = 8080
		case "huge":
			main["resources"] = object{"requests": object{"cpu": "64"}}
		case "besteffort":
			delete(main, "resources")
		case "zero":
			main["resources"] = object{"requests": object{"cpu": "0"}}
		case "tolerant":
			spec["tolerations"] = []any{object{"key": "test", "operator": "Exists"}}
		case "claim":
			spec["volumes"] = []any{object{"name": "shared", "persistentVolumeClaim": object{"claimName": "shared"}}}
		default:
			panic("unknown word in a pod template: " + word)
		}
	}
	return object{"metadata": object{"labels": object{"app": app, "origin": app}}, "spec": spec}
}

// defaults has what each object of a kind starts from. The step's YAML is merged into it.
var defaults = map[string]string{
	"Deployment":  "{spec: {selector: {matchLabels: {app: $name}}, progressDeadlineSeconds: 86400}}",
	"ReplicaSet":  "{spec: {selector: {matchLabels: {app: $name}}}}",
	"StatefulSet": "{spec: {selector: {matchLabels: {app: $name}}, serviceName: $name}}",
	"DaemonSet":   "{spec: {selector: {matchLabels: {app: $name}}}}",
	"CronJob":     "{spec: {timeZone: Etc/UTC}}",
	"Service":     "{spec: {ipFamilyPolicy: SingleStack}}",
	"Node": `{metadata: {labels: {sequence: $ns, slot: $name}}, status: {capacity: {cpu: 8, memory: 8Gi, pods: 110},
		allocatable: {cpu: 8, memory: 8Gi, pods: 110}, conditions: [{type: Ready, status: "True"}]}}`,
	"PersistentVolume":      "{spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /data}}}",
	"PersistentVolumeClaim": "{spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}",
}

func (r *run) create(kind, name string, body object) error {
	o := r.parse(name, strings.NewReplacer("$name", name, "\n\t\t", " ").Replace(defaults[kind]))
	if kind == "Pod" {
		merge(o, body.child("template"))
		delete(body, "template")
	}
	merge(o, body)
	if kinds[kind].global {
		name = strings.TrimSuffix(r.namespace+"-"+name, "-")
	}
	merge(o, object{"apiVersion": kinds[kind].api, "kind": kind, "metadata": map[string]any{"name": name}})
	if kind == "CronJob" {
		o.child("spec")["schedule"] = r.cronSchedule(r.cronRuns)
	}
	if err := r.send("POST", kinds[kind].path(r.namespace), o); err != nil {
		return err
	}
	switch kind {
	case "CronJob":
		status := object{"lastScheduleTime": r.cronTime(r.cronRuns).Format(time.RFC3339)}
		return r.send("MERGE", r.pathOf(o)+"/status", object{"status": status})
	case "Node":
		return r.send("MERGE", r.pathOf(o)+"/status", object{"status": o["status"]})
	}
	return nil
}

// merge copies fields into an object, and leaves out those that are nil.
func merge(into, from map[string]any) {
	for key, value := range from {
		if o, ok := value.(object); ok {
			value = map[string]any(o)
		}
		if fields, ok := value.(map[string]any); ok {
			if into[key] == nil {
				into[key] = map[string]any{}
			}
			merge(into[key].(map[string]any), fields)
		} else if value != nil {
			into[key] = value
		}
	}
}

// overdue moves a Deployment's last progress to before its deadline.
func (r *run) overdue(deployment object) error {
	progressing := maps.Clone(deployment.condition("Progressing"))
	if progressing == nil {
		return errNoObject
	}
	progressing["lastUpdateTime"] = r.ago(48 * time.Hour)
	return r.send("STRATEGIC", r.pathOf(deployment)+"/status", object{"status": object{"conditions": []any{progressing}}})
}

func (r *run) tick(cronJob object) error {
	r.cronRuns++
	r.reachCronTime(r.cronRuns)
	schedule := object{"spec": object{"schedule": r.cronSchedule(r.cronRuns)}}
	if err := r.send("MERGE", r.pathOf(cronJob), schedule); err != nil {
		return err
	}
	return r.nudge([]object{cronJob}) // after a change of the schedule, Kubernetes only sets its timer
}

func (r *run) trigger(cronJob object, name string) error {
	owner := object{"apiVersion": "batch/v1", "kind": "CronJob", "name": cronJob.name(), "controller": true}
	owner["uid"] = cronJob.text("metadata.uid")
	metadata := object{"annotations": object{"cronjob.kubernetes.io/instantiate": "manual"}, "ownerReferences": []any{owner}}
	return r.create("Job", name, object{"metadata": metadata, "spec": cronJob.get("spec.jobTemplate.spec")})
}

// find returns the object that a step names, or nil.
func (v *view) find(kind, name string) object {
	index, isIndex := strings.CutPrefix(name, "#")
	if !isIndex {
		return v.objects[kind+"/"+name]
	}
	candidates := v.sorted(kind)
	if len(candidates) == 0 {
		return nil
	}
	return candidates[must(strconv.Atoi(index))%len(candidates)]
}

// sorted returns the objects of a kind, in an order that is the same in both clusters.
func (v *view) sorted(kind string) (objects []object) {
	for _, key := range slices.Sorted(maps.Keys(v.objects)) {
		if strings.HasPrefix(key, kind+"/") {
			objects = append(objects, v.objects[key])
		}
	}
	return objects
}

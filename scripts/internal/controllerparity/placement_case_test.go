package controllerparity

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"
)

// placement is one case for the scheduler and the volume binder. Its objects are YAML, in which "$" stands for the
// case's name. So many cases can share one Kubernetes.
type placement struct {
	name string
	// world exists before the new pods come. An object with the label "terminating" is deleted, and stays.
	world []string
	// pods are the new pods. Unless they are a batch, each is removed before the next one comes.
	pods  []string
	batch bool
}

func (p *placement) text() string {
	return strings.Join(p.world, "\n") + "\nnew pods:\n" + strings.Join(p.pods, "\n")
}

// key names the case in the recording, and changes with its objects.
func (p *placement) key() string {
	sum := sha256.Sum256([]byte(p.text()))
	return fmt.Sprintf("%s %x", p.name, sum[:4])
}

func (p *placement) decode(texts []string) (objects []object) {
	for _, text := range texts {
		var o object
		if err := yaml.Unmarshal([]byte(strings.ReplaceAll(text, "$", p.name)), &o); err != nil {
			panic(fmt.Sprint(text, ": ", err))
		}
		dropEmptySpreadSelectors(o)
		objects = append(objects, o)
	}
	return objects
}

// dropEmptySpreadSelectors keeps a case's meaning. The recorded kube-scheduler counts no pod for an empty selector, as
// for a missing one. From 1.38 on it counts all, as Shepherd does.
func dropEmptySpreadSelectors(pod object) {
	for _, constraint := range pod.list("spec.topologySpreadConstraints") {
		if selector, ok := constraint["labelSelector"].(map[string]any); ok && len(selector) == 0 {
			delete(constraint, "labelSelector")
		}
	}
}

// turns returns the groups of new pods that come together.
func (p *placement) turns() [][]object {
	if p.batch {
		return [][]object{p.decode(p.pods)}
	}
	return slices.Collect(slices.Chunk(p.decode(p.pods), 1))
}

// decision is what a scheduler has done with one pod.
type decision struct {
	Node      string `json:",omitempty"`
	Nominated string `json:",omitempty"`
	// Fit has the sorted nodes that could take the pod. A batch has none.
	Fit []string `json:",omitempty"`
	// Scores has the points of kube-scheduler's preferences, by node.
	Scores map[string]map[string]int `json:",omitempty"`
}

// placed is the result of a case on one side.
type placed struct {
	Pods    []decision
	Victims []string `json:",omitempty"`
	// Volumes has the volume that each claim names, and Claims the claim whose UID each volume has.
	Volumes, Claims map[string]string `json:",omitempty"`
}

// placementKinds are those that the sequences do not observe.
var placementKinds = map[string]kind{
	"StorageClass":       {api: "storage.k8s.io/v1", resource: "storageclasses", global: true},
	"CSIDriver":          {api: "storage.k8s.io/v1", resource: "csidrivers", global: true},
	"CSINode":            {api: "storage.k8s.io/v1", resource: "csinodes", global: true},
	"CSIStorageCapacity": {api: "storage.k8s.io/v1", resource: "csistoragecapacities"},
	"PriorityClass":      {api: "scheduling.k8s.io/v1", resource: "priorityclasses", global: true},
}

func placementKind(name string) kind {
	if k, ok := placementKinds[name]; ok {
		return k
	}
	return kinds[name]
}

func objectPath(o object) string {
	return placementKind(o.kind()).path(o.text("metadata.namespace")) + "/" + o.name()
}

// stage makes the same requests on both sides.
type stage struct {
	t interface{ Fatal(...any) }
	http.RoundTripper
}

func (s stage) do(verb, path string, body any) (response object) {
	data, err := send(s, verb, path, body)
	if err == nil {
		err = json.Unmarshal(data, &response)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	return response
}

func (s stage) list(kindName, selector string) []object {
	return s.do("GET", kinds[kindName].path("")+"?labelSelector="+selector, nil).list("items")
}

func (s stage) create(o object) {
	k, namespace := placementKind(o.kind()), o.text("metadata.namespace")
	o["apiVersion"] = k.api
	for _, owner := range o.list("metadata.ownerReferences") {
		path := kinds[owner.kind()].path(namespace) + "/" + owner.text("name")
		owner["uid"] = s.do("GET", path, nil).text("metadata.uid")
	}
	s.do("POST", k.path(namespace)+"?fieldValidation=Strict", o)
	if o["status"] != nil {
		s.do("MERGE", objectPath(o)+"/status", object{"status": o["status"]})
	}
	if o.label("terminating") != "" {
		s.do("DELETE", objectPath(o), nil)
	}
}

func (s stage) remove(pod object) { s.do("DELETE", objectPath(pod), object{"gracePeriodSeconds": 0}) }

// provision plays the provisioner: each claim with a selected node gets a volume there.
func (s stage) provision() {
	for _, claim := range s.list("PersistentVolumeClaim", "") {
		node := claim.annotation("volume.kubernetes.io/selected-node")
		provisioner := claim.annotation("volume.kubernetes.io/storage-provisioner")
		if node == "" || provisioner == "" || claim.text("spec.volumeName") != "" {
			continue
		}
		of := &placement{name: claim.text("metadata.namespace")}
		volume := of.decode([]string{fmt.Sprintf(`{metadata: {name: $-for-%s}, spec: {%s, %s, capacity: {storage: 1Ti},
			storageClassName: %s, accessModes: %s, claimRef: {namespace: $, name: %[1]s, uid: %[6]q}}}`,
			claim.name(), localSource, volumeOn(hostKey, node), claim.text("spec.storageClassName"),
			claim.text("spec.accessModes"), claim.text("metadata.uid"))})[0]
		_, err := send(s, "POST", kinds["PersistentVolume"].path(""), volume)
		if err != nil && !hasCode(err, http.StatusConflict) {
			s.t.Fatal(err)
		}
	}
}

// decisionOf reports false while the scheduler has not decided.
func decisionOf(pod object) (decision, bool) {
	if node := pod.text("spec.nodeName"); node != "" {
		return decision{Node: node}, true
	}
	isRefused := pod.condition("PodScheduled").text("reason") == "Unschedulable"
	return decision{Nominated: pod.text("status.nominatedNodeName")}, isRefused
}

// readEffects adds the victims and the bindings to the results, which are by the name of their case.
func (s stage) readEffects(results map[string]*placed) {
	for _, r := range results {
		r.Volumes, r.Claims = map[string]string{}, map[string]string{}
	}
	for _, pod := range s.list("Pod", "!terminating") {
		if r := results[pod.text("metadata.namespace")]; r != nil && pod.deleting() {
			r.Victims = append(r.Victims, pod.name())
		}
	}
	for _, claim := range s.list("PersistentVolumeClaim", "") {
		if r := results[claim.text("metadata.namespace")]; r != nil && claim.text("status.phase") == "Bound" {
			r.Volumes[claim.name()] = claim.text("spec.volumeName")
		}
	}
	for _, volume := range s.list("PersistentVolume", "") {
		ref := volume.child("spec.claimRef")
		if r := results[ref.text("namespace")]; r != nil && ref.text("uid") != "" {
			r.Claims[volume.name()] = ref.text("name")
		}
	}
}

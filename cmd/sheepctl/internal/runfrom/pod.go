package runfrom

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/kubectl/pkg/cmd/util/podcmd"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
	"github.com/shepherd-project/shepherd/api/wire/podrun"
)

const (
	// annotationDigest tells whether a pod runs what a request asks for.
	annotationDigest = "shepherd.io/run-digest"
	// annotationMain names the container of the command.
	annotationMain = podcmd.DefaultContainerAnnotationName
)

// podFor returns the pod of a request. Its only app container runs the command.
func podFor(d *appsv1.Deployment, r Request) (*corev1.Pod, error) {
	template := d.Spec.Template.DeepCopy()
	pod := &corev1.Pod{Spec: template.Spec}
	pod.ObjectMeta = metav1.ObjectMeta{Namespace: d.Namespace, Name: r.Name, Labels: template.Labels, Annotations: template.Annotations}
	spec := &pod.Spec
	isDefault := func(c corev1.Container) bool { return c.Name == pod.Annotations[annotationMain] }
	at := max(slices.IndexFunc(spec.Containers, isDefault), 0)
	image := spec.Containers[at].Image
	for _, containers := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for i := range containers {
			c := &containers[i]
			if r.Image != "" && c.Image == image { // an init container may copy the application's files
				c.Image = r.Image
			}
			adapt(c, pod)
		}
	}

	// As sidecars, the other containers start first, and end with the main one.
	main := spec.Containers[at]
	for _, c := range slices.Delete(spec.Containers, at, at+1) {
		c.RestartPolicy, c.RestartPolicyRules = new(corev1.ContainerRestartPolicyAlways), nil
		c.StartupProbe = nil // it may wait for the application
		spec.InitContainers = append(spec.InitContainers, c)
	}
	if err := setCommand(&main, r); err != nil {
		return nil, err
	}
	spec.Containers = []corev1.Container{main}
	spec.RestartPolicy, spec.ReadinessGates = corev1.RestartPolicyNever, nil

	// Another edit of the template makes it no other run, or else a repeated command would run twice.
	content, err := json.Marshal([]any{d.UID, main.Image, r.Command, r.Env, r.Stdin, r.TTY})
	if err != nil {
		return nil, err
	}
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, annotationDigest, fmt.Sprintf("%x", sha256.Sum256(content)))
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, annotationMain, main.Name)
	place(pod, d)
	podrun.HideLabels(&pod.ObjectMeta)
	return pod, nil
}

// adapt removes what only a replica needs. A sidecar's startup probe stays, because later containers wait for it.
func adapt(c *corev1.Container, pod *corev1.Pod) {
	c.LivenessProbe, c.ReadinessProbe, c.ResizePolicy = nil, nil, nil
	for i := range c.Ports {
		c.Ports[i].HostPort, c.Ports[i].HostIP = 0, ""
	}
	if pod.Spec.HostNetwork { // each port would become a host port again
		c.Ports = nil
	}
	for i, variable := range c.Env {
		if variable.ValueFrom == nil || variable.ValueFrom.FieldRef == nil {
			continue
		}
		if key, isLabel := strings.CutPrefix(variable.ValueFrom.FieldRef.FieldPath, "metadata.labels['"); isLabel {
			c.Env[i] = corev1.EnvVar{Name: variable.Name, Value: pod.Labels[strings.TrimSuffix(key, "']")]}
		}
	}
}

func setCommand(c *corev1.Container, r Request) error {
	c.StartupProbe, c.Lifecycle, c.RestartPolicy, c.RestartPolicyRules = nil, nil, nil, nil
	c.Command, c.Args = nil, nil
	for _, word := range r.Command {
		c.Command = append(c.Command, literal(word))
	}
	for _, pair := range r.Env {
		name, value, isPair := strings.Cut(pair, "=")
		if !isPair || name == "" {
			return fmt.Errorf("--env %q is not NAME=VALUE", pair)
		}
		variable := corev1.EnvVar{Name: name, Value: literal(value)}
		if i := slices.IndexFunc(c.Env, func(v corev1.EnvVar) bool { return v.Name == name }); i >= 0 {
			c.Env[i] = variable
		} else {
			c.Env = append(c.Env, variable)
		}
	}
	// A console outlives its connection. Piped input has to end.
	c.Stdin, c.TTY, c.StdinOnce = r.Stdin, r.TTY, r.Stdin && !r.TTY
	return nil
}

// literal keeps the node from expanding $(NAME) and $$.
func literal(text string) string { return strings.ReplaceAll(text, "$", "$$") }

// place drops the rules that keep replicas apart, and leads the pod to their data.
func place(pod *corev1.Pod, d *appsv1.Deployment) {
	spec := &pod.Spec
	spec.TopologySpreadConstraints = nil
	if spec.Affinity == nil {
		spec.Affinity = &corev1.Affinity{}
	}
	selectsReplicas := func(term corev1.PodAffinityTerm) bool {
		selector, err := metav1.LabelSelectorAsSelector(term.LabelSelector)
		return err == nil && selector.Matches(labels.Set(pod.Labels))
	}
	if apart := spec.Affinity.PodAntiAffinity; apart != nil {
		required := &apart.RequiredDuringSchedulingIgnoredDuringExecution
		*required = slices.DeleteFunc(*required, selectsReplicas)
		apart.PreferredDuringSchedulingIgnoredDuringExecution = nil
	}

	if node := resource.DataNodesOf(d)[resource.OnlyReplicaKey]; node != "" {
		spec.Affinity.NodeAffinity = &corev1.NodeAffinity{RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{
			NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchFields: []corev1.NodeSelectorRequirement{
				{Key: metav1.ObjectNameField, Operator: corev1.NodeSelectorOpIn, Values: []string{node}},
			}}},
		}}
		return
	}
	// A hostPath is another directory on each node, and a block volume is attached to one.
	hasPath := slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool {
		return v.HostPath != nil && poddata.KindOf(v.HostPath) == poddata.Data
	})
	hasClaim := slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil })
	if !hasPath && !hasClaim {
		return
	}
	if spec.Affinity.PodAffinity == nil {
		spec.Affinity.PodAffinity = &corev1.PodAffinity{}
	}
	beside := spec.Affinity.PodAffinity
	term := corev1.PodAffinityTerm{LabelSelector: d.Spec.Selector, TopologyKey: corev1.LabelHostname}
	if hasPath && d.Status.ReadyReplicas > 0 {
		beside.RequiredDuringSchedulingIgnoredDuringExecution = append(beside.RequiredDuringSchedulingIgnoredDuringExecution, term)
		return
	}
	preferred := corev1.WeightedPodAffinityTerm{Weight: 100, PodAffinityTerm: term}
	beside.PreferredDuringSchedulingIgnoredDuringExecution = append(beside.PreferredDuringSchedulingIgnoredDuringExecution, preferred)
}

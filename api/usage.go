package api

import (
	"context"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// isMeasured says whether agents measure what the request asks for.
func (i requestInfo) isMeasured() bool {
	return i.Kind == resource.NodeMetrics || i.Kind == resource.PodMetrics
}

// serveUsage answers a get or a list of what nodes or pods use: kubectl top. A list
// leaves out what cannot be measured at the moment; a get says why.
func (s *Server) serveUsage(w http.ResponseWriter, r *http.Request, info requestInfo) {
	ctx := r.Context()
	options, err := parseListOptions(info)
	var view *fsm.View
	if err == nil {
		view, err = s.readView(ctx, 0)
	}
	if err == nil {
		err = s.authorize(view, identityFrom(ctx), info)
	}
	var wanted []measurable
	if err == nil {
		wanted, err = s.measurables(view, info, options.selector)
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	objs, err := s.measure(ctx, wanted)
	switch {
	case info.Name == "":
		s.writeUsage(w, r, info, view, objs)
	case len(objs) == 1:
		s.writeObject(w, r, info, http.StatusOK, objs[0])
	case err != nil:
		s.writeError(w, r, err)
	default:
		s.writeError(w, r, apierrors.NewNotFound(info.groupResource(), info.Name))
	}
}

func (s *Server) writeUsage(w http.ResponseWriter, r *http.Request, info requestInfo, view *fsm.View, objs []runtime.Object) {
	media, ok := negotiate(r.Header.Get("Accept"), shapesList)
	if !ok {
		s.writeError(w, r, errNotAcceptable(acceptedTypes))
		return
	}
	var body []byte
	var err error
	if media.shape == shapeObject {
		list := info.Kind.NewList()
		if err = meta.SetList(list, objs); err == nil {
			body, err = encodeObject(media.form, list.GetObjectKind().GroupVersionKind(), list)
		}
	} else {
		body, err = s.renderObjects(info, media, metav1.ListMeta{ResourceVersion: resource.FormatRevision(view.Revision())}, objs)
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	s.writeBody(w, r, http.StatusOK, media.form.contentType(), body)
}

// measurable is a node or a pod, and the node whose agent measures it.
type measurable struct {
	node string
	pod  *corev1.Pod // nil: the node itself
	meta metav1.ObjectMeta
}

// measurables are the nodes or running pods that the request asks for.
func (s *Server) measurables(view *fsm.View, info requestInfo, sel selector) ([]measurable, error) {
	if info.Name != "" {
		sel.name = info.Name
	}
	var found []measurable
	stored := sel
	stored.kind = resource.ForObject(&corev1.Node{})
	if info.Kind.Namespaced {
		stored.kind = resource.ForObject(&corev1.Pod{})
	}
	for o := range s.candidates(view, stored, fsm.Key{}) {
		if !sel.hasKey(o.Key) {
			continue
		}
		obj, err := s.decoder.Decode(o)
		if err != nil {
			return nil, err
		}
		one := measurable{node: o.Key.Name}
		if pod, ok := obj.(*corev1.Pod); ok {
			if pod.Spec.NodeName == "" || pod.Status.Phase != corev1.PodRunning {
				continue
			}
			one.node, one.pod = pod.Spec.NodeName, pod
		}
		m, err := meta.Accessor(obj)
		if err != nil {
			return nil, err
		}
		one.meta = metav1.ObjectMeta{Name: m.GetName(), Namespace: m.GetNamespace(), Labels: m.GetLabels()}
		if ok, err := sel.matchesObject(one.object(nil)); err != nil {
			return nil, err
		} else if ok {
			found = append(found, one)
		}
	}
	return found, nil
}

// measure asks the agents that it takes, and returns what they say in the order of
// wanted. The error is that of one of those that did not answer.
func (s *Server) measure(ctx context.Context, wanted []measurable) ([]runtime.Object, error) {
	var nodes []string
	for _, one := range wanted {
		nodes = append(nodes, one.node)
	}
	answers, err := s.tunnel.Usage(ctx, nodes)
	var objs []runtime.Object
	for _, one := range wanted {
		if u := answers[one.node]; u != nil && (one.pod == nil || len(u.Pods[string(one.pod.UID)]) > 0) {
			objs = append(objs, one.object(u))
		}
	}
	return objs, err
}

// Usage returns what the agents of these nodes measure, by node. One that does not
// answer is left out, and the error is that of one of these.
func (s *Server) Usage(ctx context.Context, nodes []string) (map[string]*wire.Usage, error) {
	return s.tunnel.Usage(ctx, nodes)
}

// object is what the API shows of one; without a usage only what selectors look at.
func (m measurable) object(u *wire.Usage) runtime.Object {
	var at metav1.Time
	var window metav1.Duration
	if u != nil {
		at, window.Duration = metav1.NewTime(u.Time), u.Window
		m.meta.CreationTimestamp = at
	}
	if m.pod == nil {
		o := resource.NodeMetrics.New().(*metricsv1beta1.NodeMetrics)
		o.ObjectMeta, o.Timestamp, o.Window = m.meta, at, window
		if u != nil {
			o.Usage = usageList(u.Node)
		}
		return o
	}
	o := resource.PodMetrics.New().(*metricsv1beta1.PodMetrics)
	o.ObjectMeta, o.Timestamp, o.Window = m.meta, at, window
	if u != nil {
		for name, used := range u.Pods[string(m.pod.UID)] {
			o.Containers = append(o.Containers, metricsv1beta1.ContainerMetrics{Name: name, Usage: usageList(used)})
		}
		slices.SortFunc(o.Containers, func(a, b metricsv1beta1.ContainerMetrics) int { return strings.Compare(a.Name, b.Name) })
	}
	return o
}

func usageList(u wire.Used) corev1.ResourceList {
	return corev1.ResourceList{
		corev1.ResourceCPU:    *apiresource.NewScaledQuantity(int64(u.CPU), apiresource.Nano),
		corev1.ResourceMemory: *apiresource.NewQuantity(int64(u.Memory), apiresource.BinarySI),
	}
}

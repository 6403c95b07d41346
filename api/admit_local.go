package api

import (
	"context"
	"net/http"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/fsm"
)

// admitLocal admits an authorized request that stores nothing, on the server that received it.
func admitLocal(ctx context.Context, chain *admission.Chain, w http.ResponseWriter, r *admission.Request) error {
	err := chain.Mutate(ctx, r)
	if err == nil && r.Mutated && r.Operation == admission.Connect {
		err = apierrors.NewBadRequest("a mutating webhook or policy changed the options of a CONNECT request, which is not supported; it can only allow or deny them")
	}
	if err == nil {
		err = chain.Validate(ctx, r)
	}
	addWarnings(w.Header(), r.Warnings)
	if rec, ok := w.(*recorder); ok {
		rec.annotate(r.Annotations)
	}
	return err
}

// admitConnect admits exec, attach, port-forward and proxy requests.
func admitConnect(chain *admission.Chain, v *fsm.View, w http.ResponseWriter, r *http.Request, info requestInfo) error {
	request := admissionRequest(v, identityFrom(r.Context()), info, nil, nil)
	if request.Operation = admission.Connect; !chain.Extensions().Cover(&request) {
		return nil
	}
	var err error
	if request.Object, err = connectOptions(info); err != nil {
		return err
	}
	return admitLocal(r.Context(), chain, w, &request)
}

func connectOptions(info requestInfo) (runtime.Object, error) {
	q := info.Query
	stdin, stdout, stderr, tty := queryBool(q, "stdin"), queryBool(q, "stdout"), queryBool(q, "stderr"), queryBool(q, "tty")
	_, path := splitProxyPath(info.Path, info.Name)
	switch info.Kind.Resource + "/" + info.Subresource {
	case "pods/exec":
		return &corev1.PodExecOptions{Stdin: stdin, Stdout: stdout, Stderr: stderr, TTY: tty, Container: q.Get("container"), Command: q["command"]}, nil
	case "pods/attach":
		return &corev1.PodAttachOptions{Stdin: stdin, Stdout: stdout, Stderr: stderr, TTY: tty, Container: q.Get("container")}, nil
	case "pods/proxy":
		return &corev1.PodProxyOptions{Path: path}, nil
	case "services/proxy":
		return &corev1.ServiceProxyOptions{Path: path}, nil
	case "nodes/proxy":
		return &corev1.NodeProxyOptions{Path: path}, nil
	}
	options := &corev1.PodPortForwardOptions{}
	for _, list := range q["ports"] {
		for text := range strings.SplitSeq(list, ",") {
			port, err := strconv.ParseUint(text, 10, 16)
			if err != nil {
				return nil, apierrors.NewBadRequest("invalid port " + strconv.Quote(text))
			}
			options.Ports = append(options.Ports, int32(port))
		}
	}
	return options, nil
}

package apiserver

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/budget"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fairqueue"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/tunnel"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// maxNodeMetrics limits what an agent may send, in bytes.
const maxNodeMetrics = 16 << 20

// nodePaths are the kubelet paths that agents serve.
var nodePaths = []string{
	"metrics", "metrics/cadvisor", "metrics/resource", "metrics/probes", "metrics/slis", "healthz", "diagnosis",
	"network", "ingress/log", summaryPath, volumemove.PathDirectories[1:], volumemove.PathCopies[1:],
}

const summaryPath = "stats/summary"

// serveNodeMetrics proxies GET nodes/NAME/proxy/PATH to the node's agent, for the paths in nodePaths
// only.
func (s *Server) serveNodeMetrics(w http.ResponseWriter, r *http.Request, info request.Info) {
	ctx, cancel := s.whileOpen(r, info)
	defer cancel()
	view, err := s.readView(ctx, 0)
	if err == nil {
		err = s.authz.Authorize(view, authn.FromContext(ctx), info)
	}
	if err == nil {
		err = admitConnect(s.Admission, view, w, r, info)
	}
	_, path, _ := strings.Cut(r.URL.Path, "/"+info.Name+"/proxy/")
	if err == nil && (r.Method != http.MethodGet || !slices.Contains(nodePaths, path)) {
		err = apierrors.NewBadRequest("the node proxy supports only GET /api/v1/nodes/NAME/proxy/ with " + strings.Join(nodePaths, ", "))
	}
	if err == nil {
		var found bool
		if _, found, err = resource.Get[*corev1.Node](s.decoder, view, "nodes", "", info.Name); err == nil && !found {
			err = apierrors.NewNotFound(corev1.Resource("nodes"), info.Name)
		}
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	target := &url.URL{Scheme: "http", Host: info.Name, Path: "/" + path}
	if target.Path == volumemove.PathCopies {
		target.RawQuery = url.Values{"measure": {r.FormValue("measure")}}.Encode()
	}
	if path == "diagnosis" || path == "network" {
		ctx = tunnel.UnlessAbsent(ctx)
	}
	resp, err := s.tunnel.Get(ctx, target)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	defer resp.Body.Close()
	var reserved *budget.Grant
	text, err := io.ReadAll(io.LimitReader(resp.Body, fairqueue.LargeBodyBytes))
	if err == nil && len(text) == fairqueue.LargeBodyBytes { // its size is unknown, so it waits for the largest
		if reserved, err = s.memory.Responses.Wait(ctx, authn.FromContext(ctx).Payer(), maxNodeMetrics); err != nil {
			s.writeError(w, r, err)
			return
		}
		slow := time.AfterFunc(s.cfg.RequestTimeout, cancel)
		text, err = io.ReadAll(io.LimitReader(io.MultiReader(bytes.NewReader(text), resp.Body), maxNodeMetrics+1))
		slow.Stop()
	}
	if err == nil && len(text) > maxNodeMetrics {
		err = fmt.Errorf("the response exceeds %d bytes", maxNodeMetrics)
	}
	contentType := "text/plain; version=0.0.4; charset=utf-8"
	if path == summaryPath {
		contentType = "application/json"
	}
	if err != nil {
		reserved.Release()
		s.writeError(w, r, apierrors.NewServiceUnavailable(fmt.Sprintf("metrics of node %s: %v", info.Name, err)))
		return
	}
	s.writeReserved(w, r, http.StatusOK, contentType, text, reserved)
}

package api

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"

	"github.com/gorilla/websocket"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/shepherd-project/shepherd/api/internal/budget"
	"github.com/shepherd-project/shepherd/api/internal/tunnel"
)

// maxProxiedHeader limits the response header of a pod, in bytes.
const maxProxiedHeader = 128 << 10

// isProxy says whether the request is meant for a program behind this server.
func (i requestInfo) isProxy() bool { return i.isResource() && i.Subresource == "proxy" }

// serveProxy passes a request on to a pod, or to one that a Service leads to. The agent
// of its node connects: a server needs no way into the pods' network.
func (s *Server) serveProxy(w http.ResponseWriter, r *http.Request, info requestInfo) {
	if websocket.IsWebSocketUpgrade(r) {
		if err := checkUpgrade(r); err != nil {
			s.writeError(w, r, err)
			return
		}
	}
	ctx, cancel := s.whileOpen(r)
	defer cancel()
	view, err := s.readView(ctx, 0)
	if err == nil {
		err = s.authz.authorize(view, identityFrom(ctx), info)
	}
	if err == nil {
		err = admitConnect(s.Admission, view, w, r, info)
	}
	var backend url.URL
	var endpoints []tunnel.Endpoint
	if err == nil {
		backend, endpoints, err = proxyTarget(s.tunnel, info)
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	base, rest := splitProxyPath(r.URL.EscapedPath(), info.Name)
	if rest == "" && (r.Method == http.MethodGet || r.Method == http.MethodHead) { // relative links need the slash
		target := url.URL{Path: r.URL.Path + "/", RawQuery: r.URL.RawQuery}
		http.Redirect(w, r, target.String(), http.StatusMovedPermanently)
		return
	}
	transport := &http.Transport{
		DisableKeepAlives: true, DisableCompression: true, ResponseHeaderTimeout: s.cfg.RequestTimeout, TLSHandshakeTimeout: s.cfg.RequestTimeout,
		MaxResponseHeaderBytes: maxProxiedHeader,
		TLSClientConfig:        &tls.Config{InsecureSkipVerify: true}, // as everywhere: pods have no names that a certificate could prove
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return s.tunnel.Dial(ctx, endpoints)
		},
	}
	var page *budget.Grant
	defer func() { page.Release() }()
	proxy := httputil.ReverseProxy{
		Transport: transport, FlushInterval: -1,
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL.Scheme, p.Out.URL.Host = backend.Scheme, backend.Host
			p.Out.URL.RawPath = "/" + strings.TrimPrefix(rest, "/")
			p.Out.URL.Path, _ = url.PathUnescape(p.Out.URL.RawPath) // it was part of a good path
			p.Out.Host = ""
			p.Out.Header.Del("Authorization") // it is for this server
			if strings.Contains(p.Out.Header.Get("Accept"), "text/html") {
				// rewriteLinks cannot read a compressed page
				p.Out.Header.Del("Accept-Encoding")
			}
			p.SetXForwarded()
		},
		ModifyResponse: func(resp *http.Response) error {
			guardProxied(w, resp)
			if to, err := resp.Location(); err == nil && to.Host == resp.Request.URL.Host {
				path := to.EscapedPath()
				to.Scheme, to.Host, to.Path, to.RawPath = "", "", "", ""
				resp.Header.Set("Location", base+path+to.String())
			}
			if !isPage(resp) {
				return nil
			}
			rewriteLinks(resp, base)
			page, err = s.memory.responses.wait(ctx, identityFrom(ctx).Payer(), pageBytes)
			if err != nil {
				return unsentError(r, resp.StatusCode, err)
			}
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, err error) {
			var status apierrors.APIStatus
			if !errors.As(err, &status) {
				err = apierrors.NewServiceUnavailable(fmt.Sprintf("%s %s does not respond: %v", info.Kind.Singular, backend.Host, err))
			}
			s.writeError(w, r, err)
		},
	}
	proxy.ServeHTTP(w, r.WithContext(ctx))
}

// guardProxied prepares a response that comes from a pod.
func guardProxied(w http.ResponseWriter, resp *http.Response) {
	if rec, ok := w.(*recorder); ok && resp.StatusCode == http.StatusSwitchingProtocols { // the proxy sends it past w
		rec.answer(resp.StatusCode)
	}
	resp.Header.Add("Content-Security-Policy", untrusted)
}

// untrusted keeps a pod's pages from acting as who looks at them: to a browser they
// come from this server, and it adds its user's certificate to what they ask for here.
// So it has to treat them as pages of an origin of their own.
const untrusted = "sandbox allow-scripts allow-forms allow-popups allow-downloads"

// splitProxyPath divides an escaped path behind the word proxy that follows the name.
func splitProxyPath(path, name string) (base, rest string) {
	parts := strings.Split(path, "/")
	for i, part := range parts[1:] {
		if before, err := url.PathUnescape(parts[i]); err == nil && before == name && part == "proxy" {
			base = strings.Join(parts[:i+2], "/")
			return base, path[len(base):]
		}
	}
	return path, ""
}

// proxyTarget resolves [SCHEME:]NAME[:PORT] of a pod or a Service.
func proxyTarget(t *tunnel.Tunnel, info requestInfo) (target url.URL, endpoints []tunnel.Endpoint, err error) {
	scheme, name, port, ok := utilnet.SplitSchemeNamePort(info.Name)
	if !ok {
		return target, nil, apierrors.NewBadRequest(fmt.Sprintf("%q is not of the form [http:|https:]NAME[:PORT]", info.Name))
	}
	resolve := t.Pod
	if info.Kind.Resource == "services" {
		resolve = t.ServicePods
	}
	if endpoints, err = resolve(info.Namespace, name, port); err != nil {
		return target, nil, err
	}
	return url.URL{Scheme: cmp.Or(scheme, "http"), Host: net.JoinHostPort(name, strconv.Itoa(int(endpoints[0].Port)))}, endpoints, nil
}

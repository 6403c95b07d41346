package doctor

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Findings returns the servers' report for a namespace, or for all if it is "". Against servers of earlier
// releases it judges the objects that the user may list.
func Findings(ctx context.Context, config *rest.Config, namespace string) (*findings.Report, error) {
	client, err := corev1client.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	report := &findings.Report{}
	err = getJSON(ctx, client.RESTClient().Get().AbsPath(findings.Path).Param("namespace", namespace), report)
	if !apierrors.IsNotFound(err) && !apierrors.IsUnauthorized(err) && !apierrors.IsForbidden(err) {
		return report, err
	}
	s := &findings.State{Missing: map[string]error{}}
	report = (&lister{api: client.RESTClient(), state: s, namespace: namespace}).all(ctx)
	if s.Missing["pods"] != nil && s.Missing["ingresses"] != nil {
		return nil, s.Missing["pods"]
	}
	report.Partial = len(s.Missing) > 0
	return report, nil
}

// lister reads one server's own copy of the objects into a state, which needs no leader.
type lister struct {
	api       rest.Interface
	state     *findings.State
	namespace string
	lost      error // why the server is not asked any more
}

var clusterScoped = []string{"nodes", "persistentvolumes", "storageclasses", "volumeattachments", "ingressclasses", "gatewayclasses"}

// list records an error in the state. A kind that an older server lacks has no objects.
func list[T any](ctx context.Context, l *lister, prefix, resource, fields string) (all []*T) {
	namespace := l.namespace
	if resource == "secrets" {
		namespace = metav1.NamespaceSystem
	} else if slices.Contains(clusterScoped, resource) {
		namespace = ""
	}
	for position, value := "resourceVersion", "1"; value != ""; position = "continue" {
		var page struct {
			Metadata struct{ Continue string }
			Items    []*T
		}
		err := l.lost
		if err == nil {
			request := l.api.Get().AbsPath(prefix).NamespaceIfScoped(namespace, namespace != "").Resource(resource).
				Param("fieldSelector", fields).Param("limit", "1000").Param(position, value)
			if position == "resourceVersion" { // with a limit, the default is exactly that revision
				request.Param("resourceVersionMatch", string(metav1.ResourceVersionMatchNotOlderThan))
			}
			err = getJSON(ctx, request, &page)
		}
		if err != nil && !apierrors.IsNotFound(err) {
			if _, responded := errors.AsType[*apierrors.StatusError](err); !responded {
				l.lost = err
			}
			l.state.Missing[resource] = err
			return nil
		}
		all, value = append(all, slices.DeleteFunc(page.Items, func(item *T) bool { return item == nil })...), page.Metadata.Continue
	}
	return all
}

// all completes the state, and judges it.
func (l *lister) all(ctx context.Context) *findings.Report {
	const core, networking, storage = "/api/v1", "/apis/networking.k8s.io/v1", "/apis/storage.k8s.io/v1"
	s := l.state
	for _, k := range findings.ControllerKinds() {
		for _, c := range list[findings.Controller](ctx, l, k.APIPath(), k.Resource, "") {
			c.Kind, s.Controllers = k.Name, append(s.Controllers, c)
		}
	}
	s.Nodes = list[corev1.Node](ctx, l, core, "nodes", "")
	s.Pods = list[corev1.Pod](ctx, l, core, "pods", "")
	s.Warnings = list[corev1.Event](ctx, l, core, "events", "type=Warning")
	s.Services = list[corev1.Service](ctx, l, core, "services", "")
	s.EndpointSlices = list[discoveryv1.EndpointSlice](ctx, l, "/apis/discovery.k8s.io/v1", "endpointslices", "")
	s.Claims = list[corev1.PersistentVolumeClaim](ctx, l, core, "persistentvolumeclaims", "")
	s.Volumes = list[corev1.PersistentVolume](ctx, l, core, "persistentvolumes", "")
	s.Budgets = list[policyv1.PodDisruptionBudget](ctx, l, "/apis/policy/v1", "poddisruptionbudgets", "")
	s.StorageClasses = list[storagev1.StorageClass](ctx, l, storage, "storageclasses", "")
	s.Attachments = list[storagev1.VolumeAttachment](ctx, l, storage, "volumeattachments", "")
	s.IngressClasses = list[networkingv1.IngressClass](ctx, l, networking, "ingressclasses", "")
	s.Ingresses = list[networkingv1.Ingress](ctx, l, networking, "ingresses", "")
	l.gateways(ctx)
	for _, record := range list[corev1.Secret](ctx, l, core, "secrets", "type="+wire.CertificateSecretType) {
		status := &wire.CertificateStatus{}
		if json.Unmarshal(record.Data[wire.CertificateStatusKey], status) == nil && (l.namespace == "" || status.Namespace == l.namespace) { // the issuer rewrites a bad one
			s.Issued = append(s.Issued, status)
		}
	}
	var imports corev1.ConfigMap
	if l.namespace == "" && l.get(ctx, "configmaps", wire.ImportRecordNamespace, wire.ImportRecordName, &imports) == nil { // most clusters have none
		s.ImportedImages = imports.Data[wire.ImportRecordKey]
	}
	l.certificates(ctx)
	return findings.Judge(s)
}

func (l *lister) get(ctx context.Context, resource, namespace, name string, into any) error {
	if l.lost != nil {
		return l.lost
	}
	return getJSON(ctx, l.api.Get().Namespace(namespace).Resource(resource).Name(name).Param("resourceVersion", "1"), into)
}

// gateways asks discovery first: a list is forbidden also where its kind does not exist.
func (l *lister) gateways(ctx context.Context) {
	s, prefix := l.state, "/apis/"+gatewayv1.GroupVersion.String()
	if l.lost != nil || apierrors.IsNotFound(getJSON(ctx, l.api.Get().AbsPath(prefix), &struct{}{})) {
		return
	}
	if s.Gateways = list[gatewayv1.Gateway](ctx, l, prefix, "gateways", ""); len(s.Gateways) > 0 {
		s.GatewayClasses = list[gatewayv1.GatewayClass](ctx, l, prefix, "gatewayclasses", "")
		s.HTTPRoutes = list[gatewayv1.HTTPRoute](ctx, l, prefix, "httproutes", "")
		for _, plural := range ingress.OtherRouteResources() {
			s.OtherRoutes = append(s.OtherRoutes, list[ingress.OtherRoute](ctx, l, prefix, plural, "")...)
		}
	}
}

// certificates reads the Secrets for which a first judgement asks.
func (l *lister) certificates(ctx context.Context) {
	type result struct {
		leaf *x509.Certificate
		err  error
	}
	results := map[[2]string]*result{}
	l.state.Now = time.Now()
	l.state.Certificate = func(namespace, name string) (*x509.Certificate, error) {
		key := [2]string{namespace, name}
		if results[key] == nil {
			results[key] = &result{err: apierrors.NewServiceUnavailable("it was not read")}
		}
		return results[key].leaf, results[key].err
	}
	findings.Judge(l.state)
	var requests errgroup.Group
	requests.SetLimit(parallel)
	for key, r := range results {
		requests.Go(func() error {
			var secret corev1.Secret
			r.err = l.get(ctx, "secrets", key[0], key[1], &secret)
			if r.err == nil {
				pair, err := tls.X509KeyPair(secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
				r.leaf, r.err = pair.Leaf, err
			} else if _, responded := errors.AsType[*apierrors.StatusError](r.err); !responded {
				r.err = &apierrors.StatusError{ErrStatus: metav1.Status{Code: http.StatusServiceUnavailable, Message: r.err.Error()}}
			}
			return nil
		})
	}
	_ = requests.Wait() // none fails
}

package doctor

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
)

// Site is a host name that an Ingress or a Gateway's listener publishes.
type Site struct {
	Host      string   `json:"host"` // "" for any
	Port      int32    `json:"port,omitempty"`
	Kind      string   `json:"kind"`
	Resource  string   `json:"resource"` // as kubectl takes it
	Namespace string   `json:"namespace"`
	Name      string   `json:"name"`
	Addresses []string `json:"addresses,omitempty"`
	Services  []string `json:"services,omitempty"`
	// HTTPS is set also where the user may not read the Certificate.
	HTTPS       bool              `json:"https"`
	Certificate *Certificate      `json:"certificate,omitempty"`
	Findings    []finding.Finding `json:"findings,omitempty"`

	tls *siteCertificate
}

// Certificate is the public part of a site's TLS Secret.
type Certificate struct {
	Secret   string    `json:"secret"`
	Issuer   string    `json:"issuer"`
	Hosts    []string  `json:"hosts"`
	NotAfter time.Time `json:"notAfter"`
	RenewAt  time.Time `json:"renewAt,omitzero"` // only if the cluster renews it
}

// Sites lists the sites of a namespace, or of all if it is "", with doctor's judgement of their
// certificates. It needs to list Ingresses, and leaves out whatever else the user may not read.
func Sites(ctx context.Context, config *rest.Config, namespace string) ([]*Site, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	client, err := corev1client.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	list := func(prefix, namespace, resource, fields string, into any) error {
		result := client.RESTClient().Get().Throttle(nil).AbsPath(prefix).NamespaceIfScoped(namespace, namespace != "").Resource(resource).
			SetHeader("Accept", "application/json").Param("fieldSelector", fields).Param("resourceVersion", "1").Do(ctx)
		body, err := result.Raw()
		if err != nil {
			return result.Error()
		}
		return json.Unmarshal(body, into)
	}
	var ingresses networkingv1.IngressList
	var gateways gatewayv1.GatewayList
	var records corev1.SecretList
	var endpoints discoveryv1.EndpointSliceList
	if err := list("/apis/networking.k8s.io/v1", namespace, "ingresses", "", &ingresses); err != nil {
		return nil, err
	}
	endpointsErr := list("/apis/discovery.k8s.io/v1", namespace, "endpointslices", "", &endpoints)
	for _, err := range []error{
		endpointsErr, list("/apis/gateway.networking.k8s.io/v1", namespace, "gateways", "", &gateways),
		list("/api/v1", metav1.NamespaceSystem, "secrets", "type="+wire.CertificateSecretType, &records),
	} {
		if err != nil && !apierrors.IsForbidden(err) && !apierrors.IsNotFound(err) {
			return nil, err
		}
	}

	var s sites
	for i := range ingresses.Items {
		s.ingresses = append(s.ingresses, &ingresses.Items[i])
	}
	s.findCertificates(records.Items)
	all := append(s.ofIngresses(), s.ofGateways(gateways.Items)...)
	s.certificates = slices.DeleteFunc(s.certificates, func(c *siteCertificate) bool {
		return !slices.ContainsFunc(all, func(site *Site) bool { return site.tls == c })
	})
	if err := s.askSecrets(ctx, client.RESTClient()); err != nil {
		return nil, err
	}
	var serving map[string]bool
	if endpointsErr == nil {
		serving = servingServices(endpoints.Items)
	}
	// The user may not be allowed to read the classes.
	s.classes = []*networkingv1.IngressClass{{ObjectMeta: metav1.ObjectMeta{Name: wire.IngressClass}, Spec: networkingv1.IngressClassSpec{Controller: wire.IngressController}}}
	s.gateways = gateways.Items
	routes := s.routes()
	placeholders := placeholderHosts(routes)
	for _, site := range all {
		site.judge(serving, time.Now())
		if site.Kind == "Ingress" && slices.Contains(placeholders, site.Host) {
			var r finding.Report
			judgePlaceholder(r.Check(siteCheck, site.Host), routes)
			site.HTTPS, site.Findings = true, append(site.Findings, r.Findings...)
		}
	}
	slices.SortStableFunc(all, func(a, b *Site) int { return cmp.Compare(a.Host, b.Host) })
	return append([]*Site{}, all...), nil
}

func (s *sites) ofIngresses() (all []*Site) {
	for _, in := range s.ingresses {
		byHost := map[string]*Site{}
		add := func(host string, backend *networkingv1.IngressBackend) {
			site := byHost[host]
			if site == nil {
				site = s.ofIngress(in, host)
				byHost[host], all = site, append(all, site)
			}
			if backend != nil && backend.Service != nil && !slices.Contains(site.Services, backend.Service.Name) {
				site.Services = append(site.Services, backend.Service.Name)
			}
		}
		for _, rule := range in.Spec.Rules {
			if rule.HTTP == nil {
				add(rule.Host, in.Spec.DefaultBackend)
				continue
			}
			for _, path := range rule.HTTP.Paths {
				add(rule.Host, &path.Backend)
			}
		}
		if len(byHost) == 0 {
			add("", in.Spec.DefaultBackend)
		}
	}
	return all
}

func (s *sites) ofIngress(in *networkingv1.Ingress, host string) *Site {
	site := &Site{Host: host, Kind: "Ingress", Resource: "ingresses.networking.k8s.io", Namespace: in.Namespace, Name: in.Name}
	for _, a := range in.Status.LoadBalancer.Ingress {
		site.Addresses = append(site.Addresses, cmp.Or(a.IP, a.Hostname))
	}
	for _, entry := range in.Spec.TLS {
		if entry.SecretName != "" && site.tls == nil && (len(entry.Hosts) == 0 || slices.ContainsFunc(entry.Hosts, func(h string) bool { return covers(h, host) })) {
			site.HTTPS, site.tls = true, s.certificate(in.Namespace, entry.SecretName)
		}
	}
	return site
}

// covers reports whether a name, which may be a wildcard, stands for the host.
func covers(name, host string) bool {
	_, parent, _ := strings.Cut(host, ".")
	return name == host || name == "*."+parent
}

func (s *sites) ofGateways(gateways []gatewayv1.Gateway) (all []*Site) {
	for _, g := range gateways {
		for _, l := range g.Spec.Listeners {
			if l.Protocol != gatewayv1.HTTPProtocolType && l.Protocol != gatewayv1.HTTPSProtocolType {
				continue
			}
			site := &Site{Host: string(ptr.Deref(l.Hostname, "")), Port: l.Port, HTTPS: l.Protocol == gatewayv1.HTTPSProtocolType,
				Kind: "Gateway", Resource: "gateways.gateway.networking.k8s.io", Namespace: g.Namespace, Name: g.Name}
			for _, a := range g.Status.Addresses {
				site.Addresses = append(site.Addresses, a.Value)
			}
			if l.TLS != nil && len(l.TLS.CertificateRefs) > 0 {
				ref := l.TLS.CertificateRefs[0]
				if site.tls = s.certificate(cmp.Or(string(ptr.Deref(ref.Namespace, "")), g.Namespace), string(ref.Name)); site.Host != "" {
					site.tls.Hosts = append(site.tls.Hosts, site.Host)
				}
			}
			all = append(all, site)
		}
	}
	return all
}

// servingServices returns NAMESPACE/NAME of the Services with a ready endpoint.
func servingServices(all []discoveryv1.EndpointSlice) map[string]bool {
	serving := map[string]bool{}
	for _, slice := range all {
		if slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool { return ptr.Deref(e.Conditions.Ready, true) }) {
			serving[slice.Namespace+"/"+slice.Labels[discoveryv1.LabelServiceName]] = true
		}
	}
	return serving
}

// judge takes nil for serving if endpoints are unknown.
func (site *Site) judge(serving map[string]bool, now time.Time) {
	var r finding.Report
	route := r.Check("ingress", site.Host)
	if len(site.Addresses) == 0 {
		route.Add(finding.Failed, "no proxy serves it", fmt.Sprintf("its events say why: `sheepctl describe %s %s -n %s`", strings.ToLower(site.Kind), site.Name, site.Namespace))
	}
	for _, name := range site.Services {
		if serving != nil && !serving[site.Namespace+"/"+name] {
			route.Add(finding.Failed, "the Service "+name+" has no ready endpoint", "check that the Service exists, and that its selector matches ready pods")
		}
	}
	if c := site.tls; c != nil && !apierrors.IsForbidden(c.err) {
		c.judge(r.Check(siteCheck, site.Host), now)
		if c.leaf != nil {
			site.Certificate = &Certificate{Secret: c.Secret, Issuer: cmp.Or(c.leaf.Issuer.CommonName, c.leaf.Issuer.String()), Hosts: c.leaf.DNSNames, NotAfter: c.leaf.NotAfter, RenewAt: c.RenewAt}
		}
	}
	site.Findings = r.Findings
}

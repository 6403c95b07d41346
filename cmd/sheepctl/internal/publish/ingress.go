package publish

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
)

// The label that marks an Ingress as this command's.
const createdByKey, createdBy = "app.kubernetes.io/created-by", "sheepctl-publish"

// findIngress returns the Ingress of an earlier run, or nil. It refuses to compete with a hand-written one.
func (o *Options) findIngress(all []networkingv1.Ingress) (own *networkingv1.Ingress, err error) {
	for i := range all {
		switch in := &all[i]; {
		case in.Name == o.Host && in.Labels[createdByKey] == createdBy:
			own = in
		case in.Name == o.Host || ingress.ClassName(in) == wire.IngressClass && rootPath(in, o.Host) != nil:
			return nil, fmt.Errorf("the Ingress %s in namespace %s exists for %s, and was not created by publish: edit or delete it", in.Name, in.Namespace, o.Host)
		}
	}
	return own, nil
}

// rootPath returns the path that takes all requests for a host, or nil.
func rootPath(in *networkingv1.Ingress, host string) *networkingv1.HTTPIngressPath {
	for _, rule := range in.Spec.Rules {
		if rule.Host != host || rule.HTTP == nil {
			continue
		}
		for i, path := range rule.HTTP.Paths {
			if cmp.Or(path.Path, "/") == "/" {
				return &rule.HTTP.Paths[i]
			}
		}
	}
	return nil
}

// secretOf returns the name of the Secret with a host's certificate, or "".
func secretOf(in *networkingv1.Ingress, host string) string {
	for _, entry := range in.Spec.TLS {
		if slices.Contains(entry.Hosts, host) {
			return entry.SecretName
		}
	}
	return ""
}

// ingress returns the wanted Ingress. It keeps what the user has added to the old one, which may be nil.
func (o *Options) ingress(old *networkingv1.Ingress, port int32) *networkingv1.Ingress {
	in := old.DeepCopy()
	if in == nil {
		in = &networkingv1.Ingress{ObjectMeta: metav1.ObjectMeta{Namespace: o.Namespace, Name: o.Host, Labels: map[string]string{createdByKey: createdBy}}}
	}
	in.Spec.IngressClassName = new(wire.IngressClass)
	if rootPath(in, o.Host) == nil {
		paths := []networkingv1.HTTPIngressPath{{Path: "/", PathType: new(networkingv1.PathTypePrefix)}}
		in.Spec.Rules = append(in.Spec.Rules, networkingv1.IngressRule{Host: o.Host, IngressRuleValue: networkingv1.IngressRuleValue{HTTP: &networkingv1.HTTPIngressRuleValue{Paths: paths}}})
	}
	rootPath(in, o.Host).Backend = networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: o.Service, Port: networkingv1.ServiceBackendPort{Number: port}}}
	if old == nil || o.Issuer != "" || o.Secret != "" || o.NoTLS {
		o.setTLS(in)
	}
	return in
}

func (o *Options) setTLS(in *networkingv1.Ingress) {
	secret := o.Secret
	if o.NoTLS || secret != "" {
		delete(in.Annotations, wire.AnnotationIssuer)
	} else {
		if secret = secretOf(in, o.Host); secret == "" || in.Annotations[wire.AnnotationIssuer] == "" {
			secret = o.Host + "-tls"
		}
		if len(secret) > validation.DNS1123SubdomainMaxLength {
			secret = o.Host
		}
		metav1.SetMetaDataAnnotation(&in.ObjectMeta, wire.AnnotationIssuer, cmp.Or(o.Issuer, defaultIssuer(o.Host)))
	}
	if in.Annotations[wire.AnnotationIssuer] != wire.IssuerACME {
		delete(in.Annotations, ingress.AnnotationACME)
	}
	if secret == secretOf(in, o.Host) {
		return
	}
	var entries []networkingv1.IngressTLS
	for _, entry := range in.Spec.TLS {
		others := slices.DeleteFunc(slices.Clone(entry.Hosts), func(host string) bool { return host == o.Host })
		if len(others) > 0 || len(entry.Hosts) == 0 {
			entries = append(entries, networkingv1.IngressTLS{Hosts: others, SecretName: entry.SecretName})
		}
	}
	if in.Spec.TLS = entries; secret != "" {
		in.Spec.TLS = append(entries, networkingv1.IngressTLS{Hosts: []string{o.Host}, SecretName: secret})
	}
}

// defaultIssuer is the private CA for the names that no public one certifies.
func defaultIssuer(host string) string {
	if slices.ContainsFunc(wire.PrivateDomains(), func(domain string) bool { return strings.HasSuffix("."+host, "."+domain) }) {
		return wire.IssuerPrivate
	}
	return wire.IssuerACME
}

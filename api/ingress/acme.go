package ingress

import "github.com/shepherd-project/shepherd/api/wire"

// AnnotationACME on an Ingress or Gateway names the CA of wire.IssuerACME, in place of the cluster's.
// It is a name and no URL, because only administrators decide which CAs the servers contact.
const AnnotationACME = "shepherd.io/acme"

// ACMEConfigMap returns the name of the ConfigMap in kube-system with the settings of a CA. The empty
// name is that of the cluster's.
func ACMEConfigMap(ca string) string {
	if ca == "" {
		return wire.ACMEConfigMap
	}
	return wire.ACMEConfigMap + "-" + ca
}

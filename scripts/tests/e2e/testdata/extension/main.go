// Command extension is an adapter for external metrics. It authenticates with the library that
// extension API servers use, and listens on its pod IP only.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"net/http"
	"os"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/request/headerrequest"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
)

const root = "/apis/external.metrics.k8s.io/v1beta1"

func main() { log.Fatal(run(context.Background())) }

func run(ctx context.Context) error {
	config, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	client := kubernetes.NewForConfigOrDie(config)
	trust, err := client.CoreV1().ConfigMaps("kube-system").Get(ctx, "extension-apiserver-authentication", metav1.GetOptions{})
	if err != nil {
		return err
	}
	verify := x509.VerifyOptions{Roots: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	verify.Roots.AppendCertsFromPEM([]byte(trust.Data["requestheader-client-ca-file"]))
	headers := headerrequest.NewRequestHeaderAuthRequestController(trust.Name, trust.Namespace, client, "requestheader-username-headers",
		"requestheader-uid-headers", "requestheader-group-headers", "requestheader-extra-headers-prefix", "requestheader-allowed-names")
	if err := headers.RunOnce(ctx); err != nil {
		return err
	}
	type names = headerrequest.StringSliceProviderFunc
	authenticator := headerrequest.NewDynamicVerifyOptionsSecure(func() (x509.VerifyOptions, bool) { return verify, true },
		names(headers.AllowedClientNames), names(headers.UsernameHeaders), names(headers.UIDHeaders), names(headers.GroupHeaders), names(headers.ExtraHeaderPrefixes))

	server := &http.Server{Addr: os.Getenv("POD_IP") + ":9443", TLSConfig: &tls.Config{ClientAuth: tls.RequestClientCert}}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch who, ok, err := authenticator.AuthenticateRequest(r); {
		case !ok:
			http.Error(w, fmt.Sprint("not from the front proxy: ", err), http.StatusUnauthorized)
		case r.URL.Path == root:
			fmt.Fprint(w, `{"kind":"APIResourceList","resources":[{"name":"queue","namespaced":true,"kind":"ExternalMetricValueList","verbs":["get"]}]}`)
		case r.URL.Path == root+"/whoami":
			fmt.Fprint(w, who.User)
		case r.URL.Path == root+"/namespaces/extension/queue":
			fmt.Fprint(w, `{"items":[{"metricName":"queue","value":"30"}]}`)
		default:
			http.NotFound(w, r)
		}
	})
	return server.ListenAndServeTLS("/tls/tls.crt", "/tls/tls.key")
}

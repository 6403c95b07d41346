// Command apiclient asks the API for its discovery document once a second, each time on a new connection, and logs
// the result. It reads its CA file once, as client-go has long done, and its token every 5 minutes, as Kubernetes advises.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"net"
	"net/http"
	"os"
	"time"
)

func read(name string) []byte {
	text, err := os.ReadFile("/var/run/secrets/kubernetes.io/serviceaccount/" + name)
	if err != nil {
		log.Fatal(err)
	}
	return text
}

func main() {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(read("ca.crt"))
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	client := &http.Client{Timeout: 30 * time.Second, Transport: transport}
	address := net.JoinHostPort(os.Getenv("KUBERNETES_SERVICE_HOST"), os.Getenv("KUBERNETES_SERVICE_PORT"))
	req, err := http.NewRequest(http.MethodGet, "https://"+address+"/api", nil)
	if err != nil {
		log.Fatal(err)
	}
	var tokenRead time.Time
	for range time.Tick(time.Second) {
		if time.Since(tokenRead) >= 5*time.Minute {
			req.Header.Set("Authorization", "Bearer "+string(read("token")))
			tokenRead = time.Now()
		}
		response, err := client.Do(req)
		if err != nil {
			log.Print(err)
			continue
		}
		log.Print(response.Status)
		response.Body.Close()
	}
}

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

// guestbookPart is one of the guestbook's programs with a Service of the same name.
func guestbookPart(name string, replicas int, args string) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: guestbook, image: %[3]s, args: [guestbook%[4]s], readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec: {selector: {app: %[1]s}, ports: [{port: 80, targetPort: 8080}]}
---
`, name, replicas, toolsRef, args)
}

// keepsAnEntry: programs that know each other by name alone keep what a user writes.
func keepsAnEntry(t *testing.T, c *testCluster) {
	emptySpace(t, c, "guestbook").apply(t, guestbookPart("primary", 1, "")+guestbookPart("replica", 2, ", primary, primary")+
		guestbookPart("frontend", 3, ", primary, replica"))
	frontend := func(ctx context.Context, verb, body string) (string, error) {
		answer, err := c.client.CoreV1().RESTClient().Verb(verb).AbsPath("/api/v1/namespaces/guestbook/services/frontend:80/proxy/").Body([]byte(body)).DoRaw(ctx)
		return string(answer), err
	}
	c.await(t, time.Minute, "an entry that is kept", func(ctx context.Context) error {
		_, err := frontend(ctx, "POST", "TestEntry")
		return err
	})
	c.await(t, time.Minute, "the entry", func(ctx context.Context) error {
		answer, err := frontend(ctx, "GET", "")
		if err == nil && !strings.Contains(answer, "TestEntry") {
			err = fmt.Errorf("%q", answer)
		}
		return err
	})
}

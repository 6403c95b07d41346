package e2e

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// robotPod runs as a service account, and as a user that is not root.
const robotPod = `apiVersion: v1
kind: ServiceAccount
metadata: {name: robot}
---
apiVersion: v1
kind: Pod
metadata: {name: robot}
spec:
  serviceAccountName: robot
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000}
  containers:
  - {name: tools, image: ` + toolsRef + `, args: [cat], stdin: true, volumeMounts: [{name: more, mountPath: /more}]}
  volumes:
  - {name: more, projected: {sources: [{serviceAccountToken: {path: token, audience: vault, expirationSeconds: 600}}]}}
`

// TestPodUsesTheAPI: a program that knows nothing of this cluster finds its servers and says
// who it is, with what every pod has.
func TestPodUsesTheAPI(t *testing.T) {
	c := sharedCluster(t)
	p := space(t, c, "accounts", robotPod)
	const user = "system:serviceaccount:accounts:robot"
	inside := func(t *testing.T, args ...string) string {
		t.Helper()
		return p.run(t, append([]string{"exec", "robot", "--", "/tools"}, args...)...)
	}
	review := func(t *testing.T, text string, audiences ...string) {
		t.Helper()
		got, err := c.client.AuthenticationV1().TokenReviews().Create(t.Context(), &authenticationv1.TokenReview{
			Spec: authenticationv1.TokenReviewSpec{Token: text, Audiences: audiences}}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if s := got.Status; s.User.Username != user || s.User.Extra["authentication.kubernetes.io/pod-name"][0] != "robot" {
			t.Errorf("the token stands for %+v", s)
		}
	}
	t.Run("sa-token-mounted", func(t *testing.T) {
		const dir = "/var/run/secrets/kubernetes.io/serviceaccount/"
		if got := inside(t, "show", dir+"namespace"); got != "accounts" {
			t.Errorf("namespace %q", got)
		}
		ca, err := c.client.CoreV1().ConfigMaps("accounts").Get(t.Context(), "kube-root-ca.crt", metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got := inside(t, "show", dir+"ca.crt"); got != ca.Data["ca.crt"] || got == "" {
			t.Errorf("the CA's certificate is %q", got)
		}
		review(t, inside(t, "show", dir+"token"))
	})
	t.Run("sa-projected-token", func(t *testing.T) { review(t, inside(t, "show", "/more/token"), "vault") })
	t.Run("in-cluster configuration", func(t *testing.T) {
		if got := inside(t, "whoami"); !strings.Contains(got, `selfsubjectreviews: 201`) || !strings.Contains(got, `"username":"`+user+`"`) ||
			!strings.Contains(got, "/api/v1/nodes: 403") {
			t.Error(got)
		}
	})
	t.Run("a token made by hand", func(t *testing.T) {
		text := p.run(t, "create", "token", "robot", "--duration=10m", "--bound-object-kind=Pod", "--bound-object-name=robot")
		review(t, strings.TrimSpace(text))
	})
	t.Run("the account is deleted", func(t *testing.T) {
		p.run(t, "delete", "serviceaccount", "robot")
		c.await(t, 10*time.Second, "a refusal by the server", func(context.Context) error { // which may hear of it a moment later
			if got := inside(t, "whoami"); strings.Count(got, ": 401 ") != 2 {
				return errors.New(got)
			}
			return nil
		})
	})
}

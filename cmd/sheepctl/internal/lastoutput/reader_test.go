package lastoutput

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/postmortem"
)

func TestAMissingNamespaceIsNoEarlierVersion(t *testing.T) {
	for want, refusal := range map[string]*apierrors.StatusError{
		`namespaces "shop" not found`: apierrors.NewNotFound(corev1.Resource("namespaces"), "shop"),
		"an earlier version":          apierrors.NewGenericServerResponse(http.StatusNotFound, "GET", corev1.Resource(""), "", "", 0, false),
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var body any = corev1.PodList{}
			w.Header().Set("Content-Type", "application/json")
			if strings.HasSuffix(r.URL.Path, postmortem.Resource) {
				refusal.ErrStatus.APIVersion, refusal.ErrStatus.Kind = "v1", "Status"
				body = refusal.ErrStatus
				w.WriteHeader(http.StatusNotFound)
			}
			if err := json.NewEncoder(w).Encode(body); err != nil {
				t.Error(err)
			}
		}))
		defer server.Close()
		r := Reader{Client: coreclient.NewForConfigOrDie(&rest.Config{Host: server.URL}), Namespace: "shop"}
		if _, err := r.Read(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

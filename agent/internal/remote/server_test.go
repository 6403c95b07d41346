package remote

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestRequestWaitsUntilItsPodIsAdopted(t *testing.T) {
	for name, c := range map[string]struct {
		adopted, takes time.Duration
		admitted       bool
	}{
		"a known pod":           {0, 0, true},
		"an agent that starts":  {time.Second, time.Second, true},
		"a pod of another node": {time.Hour, podTimeout, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				s := NewServer(Config{MaxClients: 2, Find: func(string) *corev1.Pod {
					if time.Since(began) < c.adopted {
						return nil
					}
					return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "web"}}
				}})
				r := httptest.NewRequest(http.MethodGet, "/?podUID=u1", nil)
				r.SetPathValue("namespace", "ns")
				r.SetPathValue("pod", "web")
				_, _, admitted := s.admit(httptest.NewRecorder(), r)
				if took := time.Since(began); admitted != c.admitted || took != c.takes {
					t.Errorf("admitted: %t after %v, want %t after %v", admitted, took, c.admitted, c.takes)
				}
			})
		})
	}
}

package apiclient

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
)

func TestOnlyAnUnknownPathMeansAnEarlierRelease(t *testing.T) {
	for name, c := range map[string]struct {
		status  int
		refusal string
		want    bool
	}{
		"no handler":             {http.StatusNotFound, "", true},
		"no such object":         {http.StatusNotFound, "no such backup", false},
		"an error of the target": {http.StatusServiceUnavailable, "list the bucket: 404 Not Found", false},
		"an error of a proxy":    {http.StatusBadGateway, "", false},
	} {
		w := httptest.NewRecorder()
		w.Code = c.status
		w.Body.WriteString("404 page not found")
		if c.refusal != "" {
			w.Body = bytes.NewBuffer(wire.Refusal(c.status, c.refusal).Body)
		}
		err := fmt.Errorf("list: %w", naming(http.MethodGet, "/path", rpc.ErrorOf(w.Result())))
		if got := IsUnknownPath(err); got != c.want {
			t.Errorf("%s: IsUnknownPath(%v) = %v, want %v", name, err, got, c.want)
		}
	}
}

func TestOnlyAnUnknownPathIsExplained(t *testing.T) {
	unknown := apierrors.NewGenericServerResponse(http.StatusNotFound, "GET", schema.GroupResource{}, "", "", 0, false)
	for name, c := range map[string]struct {
		err       error
		explained bool
	}{
		"a path of Shepherd":   {&rpc.ResponseError{Status: http.StatusNotFound}, true},
		"a path of Kubernetes": {fmt.Errorf("read the history: %w", unknown), true},
		"a missing object":     {apierrors.NewNotFound(schema.GroupResource{Resource: "namespaces"}, "shop"), false},
		"another failure":      {errors.New("no route to host"), false},
	} {
		got := ExplainUnknownPath(c.err).Error()
		if !strings.HasPrefix(got, c.err.Error()) || strings.HasSuffix(got, support.UnknownPath) != c.explained {
			t.Errorf("%s: got %q, want explained=%t", name, got, c.explained)
		}
	}
}
